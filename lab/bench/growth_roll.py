"""The measured process of `bench growth`: roll some nodes, and print what the run has used after each.

Usage: python -m lab.bench.growth_roll KUBECONFIG view|lists NODE...
"""

from __future__ import annotations

import gc
import resource
import ssl
import sys
import time
from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.cluster.client import WriteClient
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.engine.plan import Plan, PlanBuilder, Step
from orchestrator.features import Verification
from orchestrator.kube.view import WatchThresholds
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.health.verification.plan import VerificationRequest, with_verification
from orchestrator.maintenance.health.verification.steps import VerifyCluster
from orchestrator.maintenance.rolling.plan import MaintenanceOptions, MaintenanceSteps
from orchestrator.operations import App

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestrator.engine.events import Event

#: With `view`, the smaller cluster reads the same way as the larger one. Its lists would flatter the ratio.
LIMITS = {
    "view": WatchThresholds(large_cluster_objects=0, min_namespace_pods=500),
    "lists": WatchThresholds(large_cluster_objects=sys.maxsize),
}
_TIMEOUT_S = 600.0


class Usage(msgspec.Struct, frozen=True):
    """What the process has used since it started."""

    wall_s: float
    cpu_s: float
    received_bytes: int
    peak_mib: float


class _CountingSocket(ssl.SSLSocket):
    """Counts the bytes of all responses and watches, with their headers."""

    sizes: list[int] = []

    def recv_into(self, *args: Any, **kwargs: Any) -> int:
        size = super().recv_into(*args, **kwargs)
        self.sizes.append(size)
        return size


class _Meter:
    """Prints the usage whenever the cluster has passed the comparison that follows a node."""

    def emit(self, event: Event) -> None:
        if event.name == "step.finished" and event.fields["action"] == VerifyCluster.name:
            peak_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / (
                2**20 if sys.platform == "darwin" else 2**10
            )
            usage = Usage(time.monotonic(), time.process_time(), sum(_CountingSocket.sizes), peak_mib)
            print(msgspec.json.encode(usage).decode(), flush=True)


class _ClientWithoutHosts(WriteClient):
    """The nodes' addresses are made up, so nothing may connect to them."""

    def ask(self, *_query: object, **_options: object) -> str:
        return ""

    def kubelet_failure(self, *_node: object, **_options: object) -> str:
        return ""


class _AppWithoutHosts(App):
    @cached_property
    def writer(self) -> WriteClient:
        return _ClientWithoutHosts(self.session, self.clock, self.sink, machines=self.machines)


def _plan(nodes: Sequence[str]) -> Plan:
    """Return the plan of `reboot`, without the reboot itself and the probe pod."""
    flags = DrainParams(
        force=False, ignore_daemonsets=True, delete_emptydir_data=False, disable_eviction=False,
        skip_wait_for_delete_timeout_s=0, pod_selector="", grace_period_s=None, parallel=16,
        replacement_timeout_s=300.0, move_first="auto", accepted_risks=("never",),
    )  # fmt: skip
    builder = PlanBuilder(plan="growth")
    steps = MaintenanceSteps(builder, (), MaintenanceOptions("growth", "bench", flags, _TIMEOUT_S), "benchmark")

    def lane(node: str) -> list[Step[Any]]:
        return [
            steps.baseline(node),
            *steps.out_of_service(node, lambda _: [steps.gate(node, "back", *steps.node_checks(node))]),
            *steps.end_node(node, steps.gate(node, "settled", *steps.recovery_checks(node))),
        ]

    for node in nodes:
        builder.wave(lane(node))
    request = VerificationRequest(mode=Verification.EACH_NODE, timeout_s=_TIMEOUT_S, probes_enabled=False)
    return with_verification(builder.plan("reboot", "reboot"), request)


def main(kubeconfig: str, mode: str, *nodes: str) -> None:
    """Preview and run the roll."""
    gc.set_threshold(50_000)  # as in `orchestrator.__main__`
    ssl.SSLContext.sslsocket_class = _CountingSocket
    app = _AppWithoutHosts(ConnectionSettings(kubeconfig, owner="bench", yes=True), _Meter())
    app.writer.view_limits = LIMITS[mode]
    app.perform(_plan(nodes), on_preview=lambda _: None)


if __name__ == "__main__":
    main(*sys.argv[1:])

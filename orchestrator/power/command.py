"""Collect the facts of `cluster stop` and `cluster start`, refuse what is impossible, and build their requests."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.services import API_SERVER, ETCD
from orchestrator.engine import journal, runs
from orchestrator.engine.parallel import run_all
from orchestrator.errors import ApiError, OrchestratorError, Refused
from orchestrator.etcd.backup import command as backups
from orchestrator.etcd.backup.plan import BackupRequest
from orchestrator.hosts.local import is_this_machine
from orchestrator.kube.failures import RENEWAL
from orchestrator.kube.model import Node
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.output.bodies import utc
from orchestrator.output.text import ago, day
from orchestrator.power import order
from orchestrator.power.api_steps import START, STOP
from orchestrator.power.facts import ClusterHost, StopRecord
from orchestrator.power.host_steps import ForgetRecordParams, WriteRecordParams, read_activity, read_notes
from orchestrator.power.order import RunningCluster
from orchestrator.power.plan import TIMEOUT_S, StartRequest, StopRequest
from orchestrator.power.survey import CLOCK_S, PowerSurvey, survey
from orchestrator.system.readiness import READINESS, host_findings
from orchestrator.text import names
from orchestrator.upgrade.preflight.facts import Severity

#: A stop warns of certificates that end within this time.
SOON_S = 30 * 86400.0

Say = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class StopOptions:
    """The flags of `cluster stop`."""

    stages: dict[str, str] = field(default_factory=dict)
    delete_emptydir_data: bool = False
    backup: BackupRequest | None = None  # None for no snapshot
    poweroff: bool = False
    node: str = ""
    without: tuple[str, ...] = ()
    timeout_s: float | None = TIMEOUT_S


def prepare_stop(app: Connection, options: StopOptions, say: Say, warn: Say) -> StopRequest:
    """Read the cluster. If an earlier stop has taken the API down, its record stands for the API."""
    found = survey(app, options.node, options.without, 0.0)
    name, running, backup = runs.plan_name(STOP, app.clock.wall()), None, None
    if found.silence:
        if found.record is None:
            raise found.silence
        _check_api_is_down(app, found.hosts, found.silence)
        say(f"{found.record.owner} stopped the cluster at {utc(found.record.at)}; what still runs is stopped now")
        record = msgspec.structs.replace(found.record, plan=name)
    else:
        app.check_not_locked()
        running = _read_cluster(app, found.nodes, options.without)
        _check_stoppable(app, found.hosts, running)
        applications = order.stage_applications(
            running, options.stages, delete_emptydir_data=options.delete_emptydir_data
        )
        applications = order.as_first_found(applications, found.record.applications if found.record else ())
        at = min(notes.clock for notes in found.notes.values())
        record = StopRecord(name, app.owner, at, app.session.authority, found.hosts, applications)
        if app.reader.autoscaled():
            warn("the Cluster Autoscaler may add nodes for the pods that wait: scale it to 0 first")
        for text in _boot_warnings(app, [node for node in found.nodes if node.name not in options.without]):
            warn(text)
        try:
            backup = backups.prepare(app, options.backup, say) if options.backup else None
        except OrchestratorError as err:
            err.remedy += "\nor stop without a snapshot: --no-snapshot"
            raise
    for text in _certificate_warnings(found, app.clock.wall()):
        warn(text)
    here = next((host.name for host in found.hosts if is_this_machine(host.place)), "")
    cluster_name = app.session.choice.context or app.session.server
    return StopRequest(record, found.hosts, cluster_name, running, backup, options.poweroff, here, options.timeout_s)


def _check_api_is_down(app: Connection, hosts: Sequence[ClusterHost], silence: ApiError) -> None:
    """Raise `silence` if only this machine does not reach the API. Applications may run then, in spite of a record."""
    for host in hosts:
        if host.has(API_SERVER) and not parse_api(app.reader.ask(host.name, queries.API, "0"))[0]:
            silence.add_note(
                f"the API server of {host.name} answers there: check the way from here, and the kubeconfig"
            )
            raise silence


def _read_cluster(app: Connection, nodes: Sequence[Node], without: Sequence[str]) -> RunningCluster:
    """Read what the order of the applications is derived from."""
    reader, api = app.reader, app.hands.objects()
    pods = [pod for pod in reader.pods() if pod.node not in without]
    hooks = {
        (service["namespace"], service["name"])
        for kind in ("mutating", "validating")
        for each in api.listed(f"/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations")
        for hook in each.get("webhooks") or ()
        if (service := hook["clientConfig"].get("service"))
    }
    return RunningCluster(
        nodes,
        pods,
        reader.workloads(),
        webhooks=[service for service in reader.services("") if (service.namespace, service.name) in hooks],
        drivers={each["metadata"]["namespace"] for each in api.listed("/apis/apps/v1/daemonsets") if _is_driver(each)},
        ordered={
            ApplicationKey(each["metadata"]["namespace"], "StatefulSet", each["metadata"]["name"])
            for each in api.listed("/apis/apps/v1/statefulsets")
            if each["spec"].get("podManagementPolicy") != "Parallel"
        },
        # Source: `pkg/volume/csi`, `GetVolumeName`, and `GetUniqueVolumeName` in `pkg/volume/util`.
        volumes={
            f"{claim['namespace']}/{claim['name']}": f"kubernetes.io/csi/{csi['driver']}^{csi['volumeHandle']}"
            for each in api.listed("/api/v1/persistentvolumes")
            if (claim := each["spec"].get("claimRef")) and (csi := each["spec"].get("csi"))
        },
    )


def _is_driver(daemon_set: dict[str, Any]) -> bool:
    """Source: kubernetes-csi, "Deploying a CSI driver": the node plugin registers in this directory of the kubelet."""
    volumes = daemon_set["spec"]["template"]["spec"].get("volumes") or ()
    return any("/plugins_registry" in volume.get("hostPath", {}).get("path", "") for volume in volumes)


def _check_stoppable(app: Connection, hosts: Sequence[ClusterHost], running: RunningCluster) -> None:
    """Refuse if the stop would end this process, or could not end containers."""
    own = socket.gethostname() if "KUBERNETES_SERVICE_HOST" in os.environ else ""
    if pod := next((pod for pod in running.pods if pod.name == own), None):
        raise Refused(f"this runs in pod {pod.key}, which the stop would end", remedy="run it outside of the cluster")
    stopping = {host.name for host in hosts}
    others = [n.name for n in running.nodes if n.name in stopping and not n.container_runtime.startswith("containerd")]
    clients = run_all(others, lambda name: read_activity(app.reader, name).client)
    if lacking := [name for name, client in clients.items() if client != "crictl"]:
        raise Refused(
            f"crictl does not reach the container runtime of {names(lacking)}",
            remedy="install crictl there (package cri-tools), and set runtime-endpoint in /etc/crictl.yaml",
        )


def _boot_warnings(app: Connection, nodes: Sequence[Node]) -> Iterator[str]:
    """Tell what would keep a node from running after a boot. That is no reason to refuse: the power goes anyway."""
    answers = run_all([node.name for node in nodes], lambda name: app.reader.ask(name, READINESS))
    for node in nodes:
        for finding in host_findings(node, answers[node.name], reboots=True):
            if finding.severity is Severity.ERROR:
                yield f"{node.name}: {finding.text}\n  remedy: {finding.remedy}"


def _first_certificate(found: PowerSurvey) -> tuple[float, str] | None:
    """Return when the first certificate ends, and which one that is."""
    ends = (
        (end, f"{file} on {name}") for name, notes in found.notes.items() for file, end in notes.certificates.items()
    )
    return min(ends, default=None)


def _certificate_warnings(found: PowerSurvey, now: float) -> Iterator[str]:
    first = _first_certificate(found)
    if first and first[0] < now + SOON_S:
        when = f"ends on {day(first[0])}, in {ago(first[0] - now)}" if first[0] > now else "has ended"
        yield f"{first[1]} {when}: the cluster does not start after that. Before the stop: {RENEWAL}"


def prepare_start(
    app: Connection, node: str, without: Sequence[str], timeout_s: float | None, wait_s: float | None, warn: Say
) -> StartRequest:
    """Wait for the hosts, and read the record of the stop. Without one, ask the hosts what they run."""
    found = survey(app, node, without, wait_s)
    record = found.record
    if record and found.silence:
        _require_quorum(record.hosts, found.hosts)
    now = app.clock.wall()
    if wrong := sorted(name for name, each in _clocks(app, found).items() if abs(each - now) > CLOCK_S):
        warn(f"the clocks of {names(wrong)} differ from this machine's by more than {CLOCK_S:g} s")
    first = _first_certificate(found)
    ended = bool(found.silence and first and first[0] < now)
    if first and first[0] < now:
        warn(f"{first[1]} ended on {day(first[0])}: {RENEWAL}")
    name = runs.plan_name(START, now)
    return StartRequest(name, found.hosts, record, tuple(without), not found.silence, ended, timeout_s)


def _clocks(app: Connection, found: PowerSurvey) -> dict[str, float]:
    """Read the clocks anew: the first host may have answered long before the last."""
    return run_all(tuple(found.notes), lambda name: read_notes(app.reader, name).clock)


def _require_quorum(stopped: Sequence[ClusterHost], present: Sequence[ClusterHost]) -> None:
    members, back = ([host.name for host in hosts if host.has(ETCD)] for hosts in (stopped, present))
    if members and len(back) <= len(members) // 2:
        raise Refused(
            f"etcd needs {len(members) // 2 + 1} of its {len(members)} members, and would have {len(back)}",
            remedy="bring another control plane back, or restore the snapshot: orchestrator help disaster-recovery",
        )


def check_not_superseded(app: Connection, run: str) -> None:
    """Refuse to resume a stop after a start, or a start after a stop: its finished steps have been undone."""
    known = journal.read(runs.directory(run))
    written = [step for step in known.plan.steps_of(WriteRecordParams) if step.id in known.done]
    forgetting = any(step.id in known.past for step in known.plan.steps_of(ForgetRecordParams))
    if known.ended or known.last == "released" or not written or forgetting:
        return
    app.use_cluster_of_run(known)
    step = min(written, key=lambda each: each.node)
    record = read_notes(app.reader, step.node).record
    if record is None or record.plan != step.params.plan:
        raise Refused(
            f"the cluster was stopped or started again after run {run}",
            remedy=f"orchestrator {known.plan.kind.replace('-', ' ')}",
        )

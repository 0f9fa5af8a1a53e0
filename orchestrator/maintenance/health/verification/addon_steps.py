"""The step that tries kube-proxy and CoreDNS after kubeadm has replaced them, and before the next drain.

A kube-proxy that cannot reach the API is Ready, and keeps its rules. So Services work until a drain moves their pods.
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.plan import Decision, History, Needed, Step, StepFacts
from orchestrator.errors import ApiForbidden, GoalNotReached
from orchestrator.kube.causes import pods_in
from orchestrator.kube.model import Node
from orchestrator.kube.workloads import SYSTEM_NAMESPACE
from orchestrator.maintenance.health.gates.excuses import UNHEALTHY, accepted_in
from orchestrator.maintenance.health.probe import kube_proxy
from orchestrator.maintenance.health.probe.facts import SERVICE
from orchestrator.maintenance.health.probe.kube_proxy import KUBE_PROXY, Rollout
from orchestrator.maintenance.health.probe.prober import sample_of
from orchestrator.maintenance.health.verification.comparison import Regression
from orchestrator.maintenance.health.verification.probing import read_kube_proxy_log, run_probes
from orchestrator.maintenance.health.verification.steps import VerifyingParams
from orchestrator.maintenance.health.verification.verifier import Verifier, distinct_texts
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names

#: kube-proxy is replaced one node at a time, which takes too long in a large cluster. After this time, the nodes that
#: have the new pod stand for the others.
ROLLOUT_S = 180.0
#: A new pod that is not Ready at this age has stalled the rollout. Younger ones are a part of its normal progress.
_POD_START_S = 60.0
_MAX_NODES = 3


class ProbeAddons(RunOnce):
    """Wait for kube-proxy's rollout, then probe the nodes that stand for the whole cluster."""

    name = "addons.probe"
    label = "try the new addons"
    progress_label = "trying the new addons after upgrading"

    class Params(VerifyingParams, frozen=True):
        """No parameters."""

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        return Needed("new pods must reach DNS and a new Service")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        if KUBE_PROXY in accepted_in(run.read_history()):
            run_probes(writer, run, (), {})  # only removes what an earlier attempt has left
            return
        verifier = Verifier(writer, run, self.tools)
        began = self.clock.now()
        rollout_s = min(ROLLOUT_S, step.timeout_s / 2) if step.timeout_s else ROLLOUT_S
        problems: list[Regression] = []

        def check() -> list[Regression]:
            problems[:] = self._check(writer, verifier, run, waits_for_rollout=self.clock.now() - began < rollout_s)
            return problems

        try:
            verifier.wait_until_healthy(check)
        except GoalNotReached as err:
            if not any(each.subject for each in problems):  # the API did not respond, so nothing points to the addons
                raise
            raise _failure(writer, problems, self.clock.now() - began, run.run_id) from err

    def _check(
        self, writer: ClusterWriter, verifier: Verifier, run: StepContext, *, waits_for_rollout: bool
    ) -> list[Regression]:
        nodes = [node for node in writer.nodes() if not node.problems]
        rollout = _read_rollout(writer, [node for node in nodes if verifier.probes.requires(SERVICE, node.name)])
        pending = sorted(rollout.pending_nodes)
        if pending and waits_for_rollout:
            return [Regression("", f"the new kube-proxy is not Ready yet on {names(pending, _MAX_NODES)}")]

        upgraded = [node for node in nodes if node.name not in rollout.pending_nodes]
        stalled = [pod for pod in rollout.starting if not upgraded or self.clock.wall() - pod.created > _POD_START_S]
        problems = [
            Regression(pod.node, f"{pod.node}: kube-proxy is not Ready ({pod.waiting_reason_and_message or pod.phase})")
            for pod in stalled
        ]
        problems += verifier.probes.probe(sample_of(upgraded))
        if pending and not problems:
            why = f"not checked: the new kube-proxy on {names(pending, _MAX_NODES)}, which its rollout has not reached"
            run.emit("step.warning", level="warning", why=why)
        return problems


def _read_rollout(reader: ClusterReader, nodes: Sequence[Node]) -> Rollout:
    try:
        current = reader.as_of_now()
        daemon_set = kube_proxy.find_daemon_set(current.workloads())
        if daemon_set is None:
            return Rollout()
        pods = pods_in(current, SYSTEM_NAMESPACE, kube_proxy.POD_LABELS)
        return kube_proxy.rollout_of(daemon_set, pods, {node.name for node in nodes})
    except ApiForbidden:
        return Rollout()


def _failure(reader: ClusterReader, problems: Sequence[Regression], waited_s: float, run: str) -> GoalNotReached:
    """Return the error that stops the run. The subject of each problem is a node."""
    lines = [f"the upgraded addons (kube-proxy, CoreDNS) still do not work after {elapsed(waited_s)}:"]
    texts = distinct_texts(problems)
    lines += [f"  {text}" for text in texts[:_MAX_NODES]]
    if len(texts) > _MAX_NODES:
        lines.append(f"  and {len(texts) - _MAX_NODES} more")
    if quote := kube_proxy.last_error(read_kube_proxy_log(reader, problems[0].subject)):
        lines.append(f"kube-proxy's last error on {problems[0].subject}: {quote}")
    accept = suggest.orchestrator("resume", run, "--accept", f"{UNHEALTHY.name}={KUBE_PROXY}")
    hints = [
        "drain no node until this is fixed: Services may not follow their pods",
        f"check kube-proxy's `server`: {suggest.kubectl('get configmap kube-proxy -n kube-system -o yaml')}",
        f"after a change: {suggest.kubectl('rollout restart daemonset kube-proxy -n kube-system')}",
        f"if the run did not cause it: {accept}",
    ]
    return GoalNotReached("\n".join(lines), remedy="\n".join(hints))

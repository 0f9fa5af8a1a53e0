"""The steps that wait for the cluster or change its objects, through the API server of a control plane node.

- If that API server fails, a query's answer has the error in the section `broken`.
- `history.has_started` is false in the preview, when earlier steps have not yet repaired the API server.
- A replacement stages its new CAs in a directory on each control plane node until it ends. If a running step misses
  these files, another run has finished the replacement, and the step is `superseded`.
"""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any

import msgspec
import yaml

from orchestrator.cluster.facts.kubeadm import load_yaml_mapping
from orchestrator.cluster.facts.sections import Sections, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.certificates import hints, queries
from orchestrator.commands.certificates.facts import CaKind, Phase
from orchestrator.commands.certificates.pods import StalePods, find_stale_pods, parse_tokens, trusts_new_cas_since
from orchestrator.commands.certificates.rollout_causes import ThrottledCause
from orchestrator.commands.certificates.steps import CertificateParams, read_replacement, run_script, superseded
from orchestrator.engine.actions import Converge, StepContext, Tools, Wait
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts
from orchestrator.errors import GoalNotReached
from orchestrator.kube.permissions import LEADERS
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names
from orchestrator.output.text import count

#: Source: client-go `transport/token_source.go`: a token is read from its file again after a minute.
TOKEN_RELOAD_S = 70.0
#: The timeout for the rollout of one workload.
ROLLOUT_S = 900.0
#: A Secret annotation, also used in list_tokens.sh: the key that signed the Secret's token.
SIGNING_KEY = "kube-orchestrator.io/signing-key"
#: The annotation identifies a key by this many characters of its hash.
_KEY_ID_LENGTH = 16


class ApiFacts(StepFacts, frozen=True, kw_only=True):
    """Facts that a control plane node reads from its API server."""

    #: Why the API server does not respond. The other facts are then empty.
    api_error: str = msgspec.field(default="", name="broken")


def parse_pairs(answer: Sections, name: str) -> dict[str, str]:
    """Return the first word of each line of a section, and the rest of that line."""
    pairs = (line.partition(" ") for line in answer.text(name).splitlines())
    return {key: value for key, _, value in pairs}


def _retry_after_api_error(facts: ApiFacts, step: Step[Any]) -> Needed:
    return Needed(f"the API server on {step.node} does not respond: {facts.api_error}", again=True)


def _patch(writer: ClusterWriter, node: str, name: str, patch: dict[str, Any]) -> None:
    """Change the object `NAMESPACE/KIND/NAME`."""
    namespace, _, kind_and_name = name.partition("/")
    run_script(writer, node, "patch.sh", namespace=namespace, name=kind_and_name, patch=json.dumps(patch))


class AwaitHeartbeats(Wait):
    """Wait until kubelets and controllers have authenticated again. The Ready condition alone may be stale."""

    name = "certificates.gate"
    label = "wait for heartbeats"

    class Params(CertificateParams, frozen=True, kw_only=True):
        """The nodes that have to be Ready."""

        nodes: tuple[str, ...] = ()
        leaders: bool = False  # also wait for the controller manager and the scheduler

    class Facts(ApiFacts, frozen=True, kw_only=True):
        #: The components whose lease has not been renewed since the first probe.
        without_heartbeat: list[str] = msgspec.field(default_factory=list, name="silent")
        unready: list[str] = []

    def describe(self, step: Step[Any]) -> str:
        return "until the nodes are Ready"

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._first_leases: dict[str, dict[str, str]] = {}  # step -> the leases in the first response

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        answer = sections(reader.ask(step.node, queries.HEARTBEATS))
        if "broken" in answer:
            return self.Facts(api_error=answer.text("broken") or "no response")
        kubelets = parse_pairs(answer, "kubelets")
        leaders = parse_pairs(answer, "leaders")
        ready_status = parse_pairs(answer, "ready")
        nodes = [node for node in step.params.nodes if node in ready_status]
        leases = {f"the kubelet of {node}": kubelets.get(node, "") for node in nodes}
        if step.params.leaders:
            leases |= {name: leaders[name] for name in LEADERS if name in leaders}
        # The first probe records the renewal times. Any other time in a later probe is a heartbeat.
        baseline = self._first_leases.setdefault(step.id, leases)
        return self.Facts(
            without_heartbeat=[name for name, renewed in leases.items() if renewed == baseline.get(name)],
            unready=[node for node in nodes if ready_status[node] != "True"],
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when each has renewed its lease, and the nodes are Ready."""
        if facts.api_error:
            return _retry_after_api_error(facts, step)
        if facts.without_heartbeat:
            return Needed(f"no heartbeat yet from {names(facts.without_heartbeat)}")
        if facts.unready:
            return Needed(f"not Ready: {names(facts.unready)}")
        return Done(f"{count(len(step.params.nodes), 'node')} Ready")


class PublishCas(Converge):
    """Write the CAs to the ConfigMaps that pods, joining nodes and extension API servers read."""

    name = "certificates.publish"
    label = "publish the CAs"

    class Params(CertificateParams, frozen=True, kw_only=True):
        """Publish the CAs in the files on the step's node."""

    class Facts(ApiFacts, frozen=True, kw_only=True):
        old: list[str]  # the ConfigMaps that have other CAs

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        answer = sections(reader.ask(step.node, queries.PUBLISHED))
        return self.Facts(api_error=answer.text("broken"), old=sorted(set(answer.text("unpublished").split())))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the ConfigMaps match the files."""
        config_maps = "cluster-info, extension-apiserver-authentication, kube-root-ca.crt"
        if not history.has_started:
            return Needed(config_maps)
        if facts.api_error:
            return _retry_after_api_error(facts, step)
        if not facts.old:
            return Done(config_maps)
        # The controller manager updates kube-root-ca.crt by itself, so that one is only waited for.
        needs_patch = facts.old != ["kube-root-ca.crt"]
        return Needed(", ".join(facts.old), again=needs_patch)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        if not facts.api_error:
            answer = sections(writer.ask(step.node, queries.PUBLISHED))
            patch = cluster_info_patch(answer.text("cluster-info"), answer.text("ca"))
            run_script(writer, step.node, "publish.sh", lines=[patch])


def cluster_info_patch(kubeconfig: str, encoded_cas: str) -> str:
    """Return the merge patch that puts these CAs into the kubeconfig of cluster-info; "" if there is none."""
    document = load_yaml_mapping(kubeconfig)
    if not document or not encoded_cas:
        return ""
    for entry in document.get("clusters") or ():
        entry.setdefault("cluster", {})["certificate-authority-data"] = encoded_cas
    return json.dumps({"data": {"kubeconfig": yaml.safe_dump(document)}})


class RenewTokens(Converge):
    """Make the controller manager sign the tokens in Secrets again.

    Source: `pkg/controller/serviceaccount/tokens_controller.go`, `secretUpdateNeeded`: it fills in a missing token.
    """

    name = "certificates.tokens"
    label = "renew tokens"

    class Params(CertificateParams, frozen=True, kw_only=True):
        """All Secrets with a service account token."""

    class Facts(ApiFacts, frozen=True, kw_only=True):
        key: str  # the start of the new signing key's hash
        old: list[str]  # Secrets with a token from another key
        empty: list[str]  # Secrets without a token

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        answer = sections(reader.ask(step.node, queries.TOKENS))
        key_hash = read_replacement(reader, step.node).key_hashes.get(CaKind.SERVICE_ACCOUNTS.staged_key_file, "")
        key_id = key_hash[:_KEY_ID_LENGTH]
        secrets = parse_tokens(answer)
        return self.Facts(
            api_error=answer.text("broken"),
            key=key_id,
            old=[name for name, secret in secrets.items() if secret.signing_key != key_id],
            empty=[name for name, secret in secrets.items() if not secret.has_token],
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when each Secret has a token signed with the new key."""
        if facts.api_error:
            return _retry_after_api_error(facts, step) if history.has_started else Needed("the tokens in Secrets")
        staged_files_are_gone = history.has_started and not facts.key
        if staged_files_are_gone:
            return superseded()
        if facts.old or facts.empty:
            # `apply` empties the old ones. Empty ones only have to wait for the controller manager.
            return Needed(names(facts.old or facts.empty), again=bool(facts.old))
        return Done("no Secret has a token signed with the old key")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        patch = {"metadata": {"annotations": {SIGNING_KEY: facts.key}}, "data": {"token": None}}
        for secret in facts.old:
            namespace, _, name = secret.partition("/")
            run.guard()
            _patch(writer, step.node, f"{namespace}/secret/{name}", patch)


class RestartPods(Converge):
    """Replace the pods that started with an old CA or token, one workload at a time."""

    name = "certificates.pods"
    label = "restart pods"

    class Params(CertificateParams, frozen=True, kw_only=True):
        """Whether pods are replaced."""

        restart: bool = False  # if not, pods only get time to reload their tokens
        #: The workloads whose pods come back with their data, as `NAMESPACE/KIND/NAME`. None: all.
        workloads: tuple[str, ...] | None = None

        def restarts(self, workload: str) -> bool:
            """Return whether the step rolls out this workload."""
            return self.restart and (self.workloads is None or workload in self.workloads)

    class Facts(ApiFacts, frozen=True, kw_only=True):
        phase_start: str = msgspec.field(default="", name="since")  # pods that started earlier are stale
        pending_rollouts: list[str] = msgspec.field(default_factory=list, name="controllers")  # workloads, in order
        #: The stale workloads and pods that are not restarted; None if unknown.
        not_restarted: list[str] | None = msgspec.field(default=None, name="left")
        #: The pods that keep running may not have reloaded their tokens yet.
        awaiting_token_reload: bool = msgspec.field(default=False, name="rereading")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        phase_starts = read_replacement(reader, step.node).phase_starts
        phase_start = phase_starts.get(Phase.PODS, "")
        tokens_answer = sections(reader.ask(step.node, queries.TOKENS))
        pods_answer = sections(reader.ask(step.node, queries.PODS))
        if api_error := tokens_answer.text("broken") or pods_answer.text("broken"):
            return self.Facts(api_error=api_error)
        token_secrets = parse_tokens(tokens_answer)

        # Pods from before this phase may have an old token. They are restarted, or get time to reload it.
        with_old_token = find_stale_pods(pods_answer, phase_start, token_secrets)
        to_restart = [name for name in with_old_token.workloads if step.params.restarts(name)]
        some_keep_running = bool(_not_restarted(with_old_token, step.params))
        awaiting_token_reload = some_keep_running and _phase_age_s(pods_answer, phase_start) < TOKEN_RELOAD_S

        # Unlike tokens, CAs are read only once. So the user must hear of remaining pods that predate the new CAs.
        without_new_cas = find_stale_pods(pods_answer, trusts_new_cas_since(phase_starts), token_secrets)
        return self.Facts(
            phase_start=phase_start,
            pending_rollouts=to_restart,
            not_restarted=_not_restarted(without_new_cas, step.params),
            awaiting_token_reload=awaiting_token_reload,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when no rollout is left, and the remaining pods have had time to reload their tokens."""
        if facts.api_error:
            if history.has_started:
                return _retry_after_api_error(facts, step)
            return Needed("those with a service account token")
        staged_files_are_gone = history.has_started and not facts.phase_start
        if staged_files_are_gone:
            return superseded()
        if facts.pending_rollouts:
            return Needed(names(facts.pending_rollouts), again=True)
        if facts.awaiting_token_reload:
            return Needed("giving the remaining pods a minute to reload their tokens")
        return Done("no rollout is left" if step.params.restart else "none (--no-restart-pods)")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Replace the pods of the first workload."""
        if not facts.pending_rollouts:
            return
        workload = facts.pending_rollouts[0]
        run.raise_if_stopping()
        # Source: kubectl, `polymorphichelpers/objectrestarter.go`. Repeating the same time starts no second rollout.
        template = {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": facts.phase_start}}}
        _patch(writer, step.node, workload, {"spec": {"template": template}})
        self._wait_for_rollout(writer, step, workload, run)

    def _wait_for_rollout(self, reader: ClusterReader, step: Step[Params], workload: str, run: StepContext) -> None:
        throttled_cause = ThrottledCause(reader, workload, run.clock)

        def poll_rollout() -> str:
            """Return what the rollout waits for; "" once it is done."""
            latest = self.probe(reader, step)
            if not latest.api_error and workload not in latest.pending_rollouts:
                return ""
            cause = throttled_cause.read()
            return f"{workload} still has old pods" + (f" ({cause})" if cause else "")

        if why := poll_until_resolved(run, poll_rollout, ROLLOUT_S):
            namespace, name = workload.split("/", 1)
            watch = suggest.kubectl("rollout status", name, "-n", namespace)
            raise GoalNotReached(
                f"{why} after {elapsed(ROLLOUT_S)}",
                remedy=f"fix the rollout, then resume; to watch it: {watch}\n"
                f"or continue without restarting pods: {hints.replace_ca('--no-restart-pods')}",
            )


def _not_restarted(stale: StalePods, params: RestartPods.Params) -> list[str]:
    """Return the stale workloads and pods that the step leaves running."""
    skipped_workloads = [name for name in stale.workloads if not params.restarts(name)]
    return [*skipped_workloads, *stale.without_rollout]


def _phase_age_s(pods_answer: Sections, phase_start: str) -> float:
    """Return how long ago the phase began, by the host's clock; 0 if it has not begun."""
    if not phase_start:
        return 0.0
    now = datetime.fromisoformat(pods_answer["clock"][0].fields[0])
    return (now - datetime.fromisoformat(phase_start)).total_seconds()

"""The steps that wait for the cluster or change its objects, through the API server of a control plane."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any

from orchestrator.certificates import queries
from orchestrator.certificates.facts import Authority, Phase
from orchestrator.certificates.pods import cutoff_of, find_stale_pods, parse_tokens
from orchestrator.certificates.steps import OVERTAKEN, CertificateParams, read_replacement, run_script
from orchestrator.cluster.facts.sections import Sections, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Past, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import ApiError, GoalNotReached
from orchestrator.kube.causes import why_short
from orchestrator.output.text import count
from orchestrator.steps.health_gate import LEADERS
from orchestrator.steps.poll import poll_until_clear
from orchestrator.text import names, shorten

#: Source: client-go `transport/token_source.go`: a token is read from its file again after a minute.
REREAD_S = 70.0
#: For the pods of one controller to be replaced.
ROLLOUT_S = 900.0
#: How often a rollout that takes long is asked why.
CAUSE_S = 20.0
#: On a Secret, as in list_tokens.sh: the key for which its token was renewed.
SIGNING_KEY = "kube-orchestrator.io/signing-key"


def parse_pairs(answer: Sections, name: str) -> dict[str, str]:
    """Return the first word of each line of a section, and the rest of that line."""
    return {key: value for key, _, value in (line.partition(" ") for line in answer.text(name).splitlines())}


def _silent(facts: Facts, step: Step[Any]) -> Needed:
    return Needed(f"the API server of {step.node} does not answer: {facts['broken']}", again=True)


def _patch(writer: ClusterWriter, node: str, name: str, patch: dict[str, Any]) -> None:
    """Change the object `NAMESPACE/KIND/NAME`."""
    run_script(writer, node, "patch.sh", *name.split("/", 1), json.dumps(patch))


class AwaitHeartbeatsParams(CertificateParams, frozen=True, kw_only=True):
    """The nodes that have to be Ready."""

    ACTION = "certificates.gate"

    nodes: tuple[str, ...] = ()
    leaders: bool = False  # the controller manager and the scheduler have to work, too


class AwaitHeartbeats:
    """Wait until kubelets and controllers have logged in anew. A node stays Ready while nobody can say otherwise."""

    params = AwaitHeartbeatsParams
    only_waits = True

    def __init__(self) -> None:
        self._first: dict[str, dict[str, str]] = {}  # step -> the leases at the first answer

    def probe(self, reader: ClusterReader, step: Step[AwaitHeartbeatsParams]) -> Facts:
        answer = sections(reader.ask(step.node, queries.HEARTBEATS))
        if "broken" in answer:
            return {"broken": answer.text("broken")}
        kubelets, leaders, ready = (parse_pairs(answer, name) for name in ("kubelets", "leaders", "ready"))
        nodes = [node for node in step.params.nodes if node in ready]
        leases = {f"the kubelet of {node}": kubelets.get(node, "") for node in nodes}
        leases |= {name: leaders[name] for name in LEADERS if step.params.leaders and name in leaders}
        first = self._first.setdefault(step.id, leases)
        return {
            "silent": [name for name, renewed in leases.items() if renewed == first.get(name)],
            "unready": [node for node in nodes if ready[node] != "True"],
        }

    def decide(self, facts: Facts, step: Step[AwaitHeartbeatsParams], previous: Past) -> Decision:
        """Done when each has renewed its lease, and the nodes are Ready."""
        if not facts:
            return Needed("the nodes have to be Ready")
        if "broken" in facts:
            return _silent(facts, step)
        if facts["silent"]:
            return Needed(f"no heartbeat yet of {names(facts['silent'])}")
        if facts["unready"]:
            return Needed(f"not Ready: {names(facts['unready'])}")
        return Done(f"{count(len(step.params.nodes), 'node')} Ready")

    def apply(self, writer: ClusterWriter, step: Step[AwaitHeartbeatsParams], facts: Facts, run: StepContext) -> None:
        """Change nothing."""


class PublishAuthoritiesParams(CertificateParams, frozen=True, kw_only=True):
    """The authorities are those in the files of the step's node."""

    ACTION = "certificates.publish"


class PublishAuthorities:
    """Put the authorities into the ConfigMaps from which pods, joining nodes and extension API servers take them."""

    params = PublishAuthoritiesParams

    def probe(self, reader: ClusterReader, step: Step[PublishAuthoritiesParams]) -> Facts:
        answer = sections(reader.ask(step.node, queries.PUBLISHED))
        return {"broken": answer.text("broken"), "old": sorted(set(answer.text("unpublished").split()))}

    def decide(self, facts: Facts, step: Step[PublishAuthoritiesParams], previous: Past) -> Decision:
        """Done when the ConfigMaps have what the files have."""
        everything = "cluster-info, extension-apiserver-authentication, kube-root-ca.crt"
        if not previous:
            return Needed(everything)
        if facts["broken"]:
            return _silent(facts, step)
        by_controller = facts["old"] == ["kube-root-ca.crt"]
        return Needed(", ".join(facts["old"]), again=not by_controller) if facts["old"] else Done(everything)

    def apply(
        self, writer: ClusterWriter, step: Step[PublishAuthoritiesParams], facts: Facts, run: StepContext
    ) -> None:
        run.guard()
        if not facts["broken"]:
            run_script(writer, step.node, "publish.sh")


class RenewTokensParams(CertificateParams, frozen=True, kw_only=True):
    """All Secrets with a token of a service account."""

    ACTION = "certificates.tokens"


class RenewTokens:
    """Have the controller manager sign the tokens in Secrets anew.

    Source: `pkg/controller/serviceaccount/tokens_controller.go`, `secretUpdateNeeded`: it fills in a missing token.
    """

    params = RenewTokensParams

    def probe(self, reader: ClusterReader, step: Step[RenewTokensParams]) -> Facts:
        answer = sections(reader.ask(step.node, queries.TOKENS))
        key = read_replacement(reader, step.node).keys.get(f"{Authority.SERVICE_ACCOUNTS}.key", "")[:16]
        tokens = parse_tokens(answer)
        return {
            "broken": answer.text("broken"),
            "key": key,
            "old": [name for name, words in tokens.items() if key not in words],
            "empty": [name for name, words in tokens.items() if "filled" not in words],
        }

    def decide(self, facts: Facts, step: Step[RenewTokensParams], previous: Past) -> Decision:
        """Done when each Secret has a token of the new key."""
        if facts["broken"]:
            return _silent(facts, step) if previous else Needed("those in Secrets")
        if previous and not facts["key"]:
            return OVERTAKEN
        if facts["old"] or facts["empty"]:
            return Needed(names(facts["old"] or facts["empty"]), again=bool(facts["old"]))
        return Done("no Secret has a token of the old key")

    def apply(self, writer: ClusterWriter, step: Step[RenewTokensParams], facts: Facts, run: StepContext) -> None:
        patch = {"metadata": {"annotations": {SIGNING_KEY: facts["key"]}}, "data": {"token": None}}
        for name in facts["old"]:
            run.guard()
            _patch(writer, step.node, name.replace("/", "/secret/"), patch)


class RestartPodsParams(CertificateParams, frozen=True, kw_only=True):
    """Whether pods are replaced."""

    ACTION = "certificates.pods"

    restart: bool = False  # else they only get the time to read their new tokens
    #: The workloads whose pods come back with their data, as `NAMESPACE/KIND/NAME`. None: all.
    workloads: tuple[str, ...] | None = None

    def restarts(self, workload: str) -> bool:
        """Return whether the step rolls out this workload."""
        return self.restart and (self.workloads is None or workload in self.workloads)


class RestartPods:
    """Replace the pods that started with an old authority or token, one controller after another."""

    params = RestartPodsParams

    def probe(self, reader: ClusterReader, step: Step[RestartPodsParams]) -> Facts:
        began = read_replacement(reader, step.node).began
        since = began.get(Phase.PODS, "")
        tokens, answer = (sections(reader.ask(step.node, query)) for query in (queries.TOKENS, queries.PODS))
        if broken := tokens.text("broken") or answer.text("broken"):
            return {"broken": broken}
        stale = find_stale_pods(answer, since, parse_tokens(tokens))
        clock = answer["clock"][0].words[0]
        age_s = (datetime.fromisoformat(clock) - datetime.fromisoformat(since or clock)).total_seconds()
        staying = stale.others or not all(map(step.params.restarts, stale.controllers))
        unaware = find_stale_pods(answer, cutoff_of(began), parse_tokens(tokens))
        return {
            "since": since,
            "controllers": [name for name in stale.controllers if step.params.restarts(name)],
            "left": [*(name for name in unaware.controllers if not step.params.restarts(name)), *unaware.others],
            "rereading": bool(staying) and age_s < REREAD_S,
        }

    def decide(self, facts: Facts, step: Step[RestartPodsParams], previous: Past) -> Decision:
        """Done when no rollout is left, and the pods that stay have had the time to read their tokens."""
        if "broken" in facts:
            return _silent(facts, step) if previous else Needed("those with a token of a service account")
        if previous and not facts["since"]:
            return OVERTAKEN
        if facts["controllers"]:
            return Needed(names(facts["controllers"]), again=True)
        if facts["rereading"]:
            return Needed("the pods that stay get a minute to read their new tokens")
        return Done("no rollout is left" if step.params.restart else "none, as asked")

    def apply(self, writer: ClusterWriter, step: Step[RestartPodsParams], now: Facts, run: StepContext) -> None:
        """Replace the pods of the first controller."""
        if not now.get("controllers"):
            return
        controller = now["controllers"][0]
        run.waiting()
        # Source: kubectl, `polymorphichelpers/objectrestarter.go`. The same time again starts no second rollout.
        template = {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": now["since"]}}}
        _patch(writer, step.node, controller, {"spec": {"template": template}})

        cause, asked_at = "", run.clock.now()

        def check() -> str:
            nonlocal cause, asked_at
            if controller not in self.probe(writer, step).get("controllers", [controller]):
                return ""
            if run.clock.now() - asked_at >= CAUSE_S:
                cause, asked_at = _why_stuck(writer, controller), run.clock.now()
            return f"{controller} still has old pods" + (f" ({cause})" if cause else "")

        if why := poll_until_clear(run, check, ROLLOUT_S):
            namespace, name = controller.split("/", 1)
            raise GoalNotReached(
                f"{why} after {ROLLOUT_S:g} s",
                remedy=f"kubectl -n {namespace} rollout status {name}; repair it, then orchestrator resume {run.run}\n"
                "or, to continue without restarts, add --no-restart-pods",
            )


def _why_stuck(reader: ClusterReader, controller: str) -> str:
    """Return what Kubernetes says about the missing pods of `NAMESPACE/KIND/NAME`; "" if nothing can be read."""
    namespace, kind, name = controller.split("/")
    try:
        for workload in reader.workloads():
            owner = workload.controller if workload.kind == "ReplicaSet" and workload.controller else workload
            is_part = (workload.namespace, owner.kind, owner.name) == (namespace, kind, name)
            creates_pods = workload.kind != "Deployment" and workload.wanted != 0
            if is_part and creates_pods and (says := why_short(reader, workload)):
                return shorten(says, 200)
    except ApiError:  # this asks with the operator's own credentials, which may not work any more
        pass
    return ""

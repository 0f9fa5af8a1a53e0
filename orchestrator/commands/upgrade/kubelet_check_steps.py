"""Ask the new kubelet about a node's flags and configuration, after kubeadm has rewritten them and before the drain."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from orchestrator.cluster.facts import packages
from orchestrator.cluster.facts.sections import Query, define
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.facts import RefusalKind, RefusedSetting
from orchestrator.commands.upgrade.services.facts import parse_flag_check
from orchestrator.engine.actions import Wait
from orchestrator.engine.plan import Blocked, Decision, Done, History, Step, StepFacts, StepParams
from orchestrator.errors import CommandFailed, CommandTimedOut
from orchestrator.kube.versions import minor
from orchestrator.maintenance.kubeadm.packages.sources import SOURCES, BinarySource
from orchestrator.maintenance.kubeadm.packages.steps import host_facts, target_version
from orchestrator.maintenance.preflight import Check, Severity
from orchestrator.messages import suggest

FLAGS_REFUSED = Check(
    "FlagsRefused",
    Severity.ERROR,
    "a new binary rejects a setting. With kubeadm, [the kubelet is "
    "checked](../concepts/testing-first.md#the-kubelet-check) before each drain, not in the plan",
)

#: In each upgrade, kubeadm writes the kubelet's configuration file from this ConfigMap.
EDIT_KUBELET_CONFIG = suggest.kubectl("edit configmap kubelet-config -n kube-system")
_SUBJECT = "kubelet settings"


def kubelet_check(source: BinarySource) -> Query:
    """Return the query for what the kubelet of a downloaded version rejects. `parse_flag_check` parses its answer."""
    return define("kubelet check", source.after_unpack(str(Path(__file__).with_name("check_kubelet.sh"))), 600.0)


class CheckKubelet(Wait):
    """Stop the run if the new kubelet would not start. It only validates its settings; the old one keeps running."""

    name = "kubelet.check"
    label = "check kubelet settings"

    class Params(StepParams, frozen=True):
        """The version of the new kubelet."""

        version: str
        accepted: bool = False  # a rejection is only a warning

    class Facts(StepFacts, frozen=True, kw_only=True):
        rejections: tuple[str, ...] = ()  # the kubelet's errors, each with the setting's file if that is known
        unchecked: dict[str, str] = {}  # what -> why; the run's last lines list them

    def describe(self, step: Step[Any]) -> str:
        return f"check that kubelet {step.params.version} accepts the node's flags and configuration"

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        version = target_version(step)
        query = kubelet_check(SOURCES[host_facts(reader, step.node).install_method])
        try:
            answer = reader.ask(step.node, query, minor(version), packages.pattern(version), str(version))
        except (CommandFailed, CommandTimedOut) as err:
            return self.Facts(unchecked={_SUBJECT: str(err)})
        settings = parse_flag_check(answer)
        why_unchecked = "; ".join(each.message for each in settings if each.kind == RefusalKind.UNCHECKED)
        return self.Facts(
            rejections=tuple(_quote(each) for each in settings if each.kind != RefusalKind.UNCHECKED),
            unchecked={_SUBJECT: why_unchecked} if why_unchecked else {},
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked by a rejection. A check that could not run is a warning."""
        kubelet = f"kubelet {step.params.version}"
        if facts.rejections:
            problem = f"{kubelet} would not start: {'; '.join(facts.rejections)}"
            if step.params.accepted:
                return Done("accepted", warning=problem)
            return Blocked(
                f"{step.node} was not drained, because {problem}",
                f"fix the setting on {step.node}, then resume the run\n"
                f"if it is in the kubelet's configuration file, also fix it for the other nodes: {EDIT_KUBELET_CONFIG}",
            )
        if why := facts.unchecked.get(_SUBJECT):
            return Done("not checked", warning=f"the settings of {kubelet} were not checked: {why}")
        return Done(f"{kubelet} accepts its flags and configuration")


def _quote(setting: RefusedSetting) -> str:
    return f"{setting.message} (in {setting.file})" if setting.file else setting.message

"""Check the flags that `--keep-edits` keeps with the new binaries, whose images the data check has pulled."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.known_flags import unknown_words
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.try_data.command import FIND_IMAGE
from orchestrator.engine.parallel import attempt_all
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity


def with_checked_flags(reader: ClusterReader, upgrade: PreparedUpgrade, accept: Collection[str]) -> PreparedUpgrade:
    """Report each flag that a new version does not know. The preflight only has a list of the usual ones."""
    places = [(tried.node, tried.version) for tried in upgrade.tried_data if upgrade.kept_flags]
    findings: list[Finding] = []
    for each in attempt_all(places, lambda place: list(_check(reader, upgrade, *place))):
        findings += each.value or ()
        if each.error:
            _, version = each.item
            findings.append(_not_checked(", ".join(upgrade.kept_flags), version, str(each.error)))
    return upgrade.with_findings(findings, accept)


def _not_checked(component: str, version: str, why: str) -> Finding:
    text = f"cannot check whether {version} knows the flags that you have added to {component}: {why}"
    remedy = f"compare them with the command line reference of {version}: an unknown flag keeps it from starting"
    return Finding("FlagsNotChecked", Severity.WARNING, CLUSTER, text, remedy)


def _check(reader: ClusterReader, upgrade: PreparedUpgrade, node: str, version: str) -> Iterator[Finding]:
    parts = sections(reader.ask(node, FIND_IMAGE, version))
    for component, flags in upgrade.kept_flags.items():
        image = component.join(parts.text("wanted").rsplit("kube-apiserver", 1))
        if image not in parts.text("there").split():
            yield _not_checked(component, version, f"{node} does not have its image")
            continue
        unknown = unknown_words(reader, node, image, component, flags)
        if unknown is None:
            yield _not_checked(component, version, f"the binary in its image does not run on {node}")
        for word in unknown or ():
            text = f"{component} {version} does not know {word}, which you have added to its manifest"
            remedy = f"remove {word} from /etc/kubernetes/manifests/{component}.yaml on each control plane node"
            yield Finding("RemovedFlags", Severity.ERROR, CLUSTER, text, remedy)

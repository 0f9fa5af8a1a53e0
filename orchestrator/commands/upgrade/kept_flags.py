"""Check that the new binaries accept the flags preserved by `--keep-edits`.

`--keep-edits` carries flags that the user added to a static pod over to the new version, which does not start if it no
longer knows one. Asking a new binary requires its image, so this only checks versions that `--try-data` has pulled.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.edits import kept_flags
from orchestrator.commands.upgrade.known_flags import unknown_settings
from orchestrator.commands.upgrade.preflight.removal_findings import FLAGS_NOT_CHECKED, REMOVED_FLAGS
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.schema import TriedData
from orchestrator.commands.upgrade.try_data.command import FIND_IMAGE
from orchestrator.engine.parallel import attempt_all
from orchestrator.maintenance.preflight import CLUSTER, Finding

#: Component -> the flags that were added to it by hand.
_KeptFlags = Mapping[str, tuple[str, ...]]


def with_checked_flags(reader: ClusterReader, upgrade: PreparedUpgrade) -> PreparedUpgrade:
    """Report each flag that a new version rejects. The preflight only has a fixed list of well-known removed flags."""
    flags = kept_flags(upgrade.facts.edits) if upgrade.options.keeps_edits else {}
    return upgrade.with_findings(_check_all_versions(reader, upgrade.tried_data, flags) if flags else [])


def _check_all_versions(reader: ClusterReader, tried_data: Sequence[TriedData], kept: _KeptFlags) -> list[Finding]:
    # The data check (`--try-data`) has one result for each new version, with the node that pulled its images.
    outcomes = attempt_all(tried_data, lambda tried: list(_check_on_node(reader, kept, tried.node, tried.version)))
    findings: list[Finding] = []
    for outcome in outcomes:
        findings += (replace(finding, version=outcome.item.version) for finding in outcome.value or ())
        if outcome.error:
            findings.append(_not_checked(", ".join(kept), outcome.item.version, str(outcome.error)))
    return findings


def _not_checked(component: str, version: str, why: str) -> Finding:
    text = f"cannot check whether {version} knows the flags that you have added to {component}: {why}"
    remedy = f"compare them with the command line reference of {version}: an unknown flag keeps it from starting"
    return FLAGS_NOT_CHECKED.finding(CLUSTER, text, remedy)


def _check_on_node(reader: ClusterReader, kept: _KeptFlags, node: str, version: str) -> Iterator[Finding]:
    parts = sections(reader.ask(node, FIND_IMAGE, version))
    api_server_image = parts.text("api-server-image")
    host_images = parts.text("host-images").split()
    for component, flags in kept.items():
        image = _image_of(component, api_server_image)
        if image not in host_images:
            yield _not_checked(component, version, f"{node} does not have its image")
            continue
        unknown = unknown_settings(reader, node, image, component, flags)
        if unknown is None:
            yield _not_checked(component, version, f"the binary in its image does not run on {node}")
            continue
        for setting in unknown:
            text = f"{component} {version} does not know {setting}, which you have added to its manifest"
            remedy = f"remove {setting} from /etc/kubernetes/manifests/{component}.yaml on each control plane node"
            yield REMOVED_FLAGS.finding(CLUSTER, text, remedy)


def _image_of(component: str, api_server_image: str) -> str:
    """Return a component's image, which has the same repository and tag as the API server's."""
    prefix, found, suffix = api_server_image.rpartition("kube-apiserver")
    return f"{prefix}{component}{suffix}" if found else api_server_image

"""etcd's manifest for a restore into a new data directory.

With `--data-dir-mode new-path`, the old data stays where it is. So etcd.yaml has to point to the target, the directory
with the restored data.
"""

from __future__ import annotations

from typing import Any

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.host_manifests import HOST_MANIFESTS, parse_host_manifests
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.host import plan_directory
from orchestrator.engine.plan import Step
from orchestrator.errors import FactUnreadable, ResumeHint

#: Makes the query also report manifests that were moved out of the kubelet's directory.
_INCLUDE_MOVED = "moved"


def manifest_for_target(reader: ClusterReader, step: Step[Any]) -> Manifest:
    """Return the host's etcd.yaml, changed to use the step's new data directory."""
    manifests = parse_host_manifests(reader.ask(step.node, HOST_MANIFESTS, _INCLUDE_MOVED))
    # The operator may have stopped etcd before the restore, by moving its manifest out of the kubelet's directory.
    manifest = manifests.of("etcd") or next(iter(manifests.moved_by_hand.get("etcd", ())), None)
    remedy = ResumeHint(f"fix that on {step.node}", "resume; or undo the run, which puts everything back")
    if manifest is None:
        raise FactUnreadable(f"{step.node}: etcd.yaml is missing", remedy=remedy)
    try:
        return manifest.with_data_dir(step.params.new_data_dir)
    except ValueError as err:
        raise FactUnreadable(f"{step.node}: cannot change {manifest.path}: {err}", remedy=remedy) from None


def write_manifest_for_target(writer: ClusterWriter, step: Step[Any]) -> None:
    """Write that manifest to the plan's directory on the host, where `swap_data.sh` finds it."""
    text = manifest_for_target(writer, step).text
    directory = plan_directory(step.params.plan)
    run_command(writer, step.node, ["mkdir", "-p", "-m", "700", "--", directory], timeout_s=30.0)
    writer.host(step.node).write(f"{directory}/etcd.yaml", text.encode(), mode=0o600, owner="", timeout_s=30.0)

"""Run the data check for each version of an upgrade, and add its findings to the preflight's.

The data check starts a temporary API server of the new version on a copy of etcd's data, and has it read every object.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.commands.upgrade.edits import next_server_flags
from orchestrator.commands.upgrade.options import TrialPhase
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.schema import TriedData
from orchestrator.commands.upgrade.timeouts import FETCH_S
from orchestrator.commands.upgrade.try_data import facts
from orchestrator.engine.plan import Plan
from orchestrator.errors import HostError
from orchestrator.maintenance.backups import recovery_set
from orchestrator.maintenance.kubeadm.packages.files.facts import ImageArchive
from orchestrator.maintenance.kubeadm.packages.pull_errors import pull_error
from orchestrator.maintenance.kubeadm.packages.staging_steps import IMPORT_IMAGE, StageFiles
from orchestrator.maintenance.kubeadm.packages.steps import PrefetchPackages
from orchestrator.messages import suggest
from orchestrator.shell import invocation, script

FIND_IMAGE = define("next image", script(__file__, "find_image.sh"), 60.0)
#: Leaves nothing behind, so a dry run may run it.
TRY_DATA = define("try data", script(__file__, "try_data.sh"), 1800.0)
#: The flags that decide which objects a server reads and accepts. Others may contain secrets, and stay on the host.
_FORWARDED_FLAGS = (
    "--feature-gates=",
    "--runtime-config=",
    "--service-cluster-ip-range=",
    "--service-node-port-range=",
    "--etcd-prefix=",
    "--allow-privileged=",
)
_PULL_IMAGES = script(__file__, "pull_images.sh")


def with_data_check(
    app: Connection, upgrade: PreparedUpgrade, say: Callable[[str], None], *, fetch: bool
) -> PreparedUpgrade:
    """Check the current data with each new version. With `fetch`, a control plane node may pull and keep images."""
    results: list[TriedData] = []
    # Finishing a trial keeps the version, but stops emulating the old one.
    new_versions = (
        hop.to
        for hop in upgrade.facts.hops
        if hop.to > upgrade.facts.current or upgrade.options.trial_phase is TrialPhase.FINISH
    )
    for version in map(str, new_versions):
        node, binary = _node_and_binary(upgrade.plan, version)
        if not node:  # only workers are upgraded
            continue
        say(f"Checking that {version} can read a copy of the data (on {node})")
        try:
            if binary:
                result = _try_binary(app, node, version, binary)
            else:
                result = _try_image(app, upgrade, node, version, say, fetch=fetch)
        except HostError as err:
            result = facts.not_tried(version, node, str(err))
        # Report each problem only for the first version that has it.
        results.append(facts.without_known(result, earlier=results))
    findings = [replace(finding, version=result.version) for result in results for finding in facts.findings(result)]
    return replace(upgrade.with_findings(findings), tried_data=tuple(results))


def _node_and_binary(plan: Plan, version: str) -> tuple[str, Path | None]:
    """Return the first control plane node to get a version, and the kube-apiserver binary if it runs under systemd."""
    for step in plan.steps_of(StageFiles.Params):
        for binary in step.params.programs:
            if (binary.name, binary.version) == (API_SERVER, version):
                return step.node, Path(binary.path)
    # A kubeadm plan puts the etcd leader last, so the check runs on a follower if there is one.
    nodes_that_pull_images = (
        step.node
        for step in plan.steps_of(PrefetchPackages.Params)
        if step.params.images and step.params.version == version
    )
    return next(nodes_that_pull_images, ""), None


def _try_binary(app: Connection, node: str, version: str, binary: Path) -> TriedData:
    """Run the check with a binary from `--files`, for an API server that is a systemd service."""
    image = encryption_config = kms_socket_script = ""  # a service needs none of these arguments
    answer = app.reader.ask(node, TRY_DATA, image, encryption_config, kms_socket_script, stdin=binary)
    return facts.parse_data_check(version, node, answer)


def _try_image(
    app: Connection, upgrade: PreparedUpgrade, node: str, version: str, say: Callable[[str], None], *, fetch: bool
) -> TriedData:
    parts = sections(app.reader.ask(node, FIND_IMAGE, version))
    image = parts.text("api-server-image")
    manifest = parts.text("manifest")
    if not image:
        kubeadm_output = parts.text("said")
        return facts.not_tried(version, node, f"kubeadm did not list the image: {kubeadm_output}")
    images_on_host = parts.text("host-images").split()
    if image not in images_on_host:
        if not fetch:
            check = suggest.orchestrator("upgrade plan --try-data --to", version.removeprefix("v"))
            why = f"a dry run does not pull the image, but `{check}` does"
            return facts.not_tried(version, node, why)
        say(f"Pulling the {version} images on {node}")
        if why_not_pulled := _pull_image(app, upgrade.plan, node, version, image):
            return facts.not_tried(version, node, why_not_pulled)
    encryption_config = recovery_set.encryption_config_path(manifest)
    kms_socket_script = recovery_set.kms_socket_script(manifest)
    flags = [flag for flag in next_server_flags(upgrade.facts, node) if flag.startswith(_FORWARDED_FLAGS)]
    return facts.parse_data_check(
        version, node, app.reader.ask(node, TRY_DATA, image, encryption_config, kms_socket_script, *flags)
    )


def _pull_image(app: Connection, plan: Plan, node: str, version: str, image: str) -> str:
    """Get an image as the upgrade would: from an archive of `--files`, else the registry. Return why that failed."""
    host = app.host(node)
    if archive := _archive_with(plan, node, image):
        argv = invocation(IMPORT_IMAGE, images=archive.images)
        result = host.run(argv, timeout_s=FETCH_S, stdin=Path(archive.path), repeatable=True)
    else:
        result = host.run(invocation(_PULL_IMAGES, version=version), timeout_s=FETCH_S, repeatable=True)
    if not result.rc:
        return ""
    return pull_error(result.stderr) or f"cannot get {image}: {result.error_text}"


def _archive_with(plan: Plan, node: str, image: str) -> ImageArchive | None:
    """Return the archive with this image that the plan sends to a node."""
    for step in plan.steps_of(StageFiles.Params):
        for archive in step.params.images:
            if step.node == node and image in archive.names:
                return archive
    return None

"""Upload binaries and images from this machine to a host, while its node is in service. Nothing there uses them yet."""

from __future__ import annotations

from pathlib import Path

import msgspec

from orchestrator.cluster.commands import drop_cached_facts, run_command
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
)
from orchestrator.errors import Refused
from orchestrator.maintenance.kubeadm.packages.files.checksums import digest
from orchestrator.maintenance.kubeadm.packages.files.facts import BinaryFile, ImageArchive
from orchestrator.messages.text import names
from orchestrator.shell import invocation, script

STAGED = define("staged", script(__file__, "files/staged.sh"), 120.0)
IMPORT_IMAGE = script(__file__, "files/import_image.sh")
MAKE_DIRECTORY = script(__file__, "files/make_directory.sh")
SEND_S = 900.0  # the timeout for one file
STAGE_FILES_S = 3600.0  # the timeout for the whole step


class StagedBinary(msgspec.Struct, frozen=True):
    """Where a binary is staged on a host, and what is there now."""

    path: str = ""
    sha256: str = ""
    version: str = ""  # what the binary reports; "" if it does not run


class StageFiles(Converge):
    """Put binaries next to the ones that they will replace, and import images."""

    name = "files.stage"
    label = "copy binaries and images"

    class Params(StepParams, frozen=True):
        """Files on this machine."""

        programs: tuple[BinaryFile, ...] = ()
        images: tuple[ImageArchive, ...] = ()

    class Facts(StepFacts, frozen=True, kw_only=True):
        programs: list[StagedBinary]  # one for each binary of the step
        missing_images: list[str] = msgspec.field(name="images")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        # Given only a name, the script looks up the binary's path on the host.
        binaries = [f"{binary.version}:{binary.host_path or binary.name}" for binary in step.params.programs]
        parts = sections(reader.ask(step.node, STAGED, *binaries))
        staged = [section.text.split("\n")[:3] for section in parts.get("staged", ())]  # path, checksum, version
        host_images = set(parts.text("images").split())
        return self.Facts(
            programs=[StagedBinary(*lines) for lines in staged],
            missing_images=sorted(name for archive in step.params.images for name in archive.names - host_images),
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the host has the files with their checksums, and each binary reports the right version there."""
        missing = []
        for binary, staged in zip(step.params.programs, facts.programs, strict=True):
            if staged.sha256 != binary.sha256:
                missing.append(binary.name)
            elif staged.version != binary.version:
                what = f"is {staged.version}" if staged.version else "does not run on this host"
                return Blocked(
                    f"{step.node}: {binary.path} should be {binary.name} {binary.version}, but {what}",
                    "run the command again with the right file; the binaries in use were not changed",
                )
        if len(facts.missing_images) > 1:
            missing.append(f"{len(facts.missing_images)} images")
        else:
            missing += facts.missing_images
        return Needed(f"to upload: {names(missing, 10)}") if missing else Done("already uploaded")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        host = writer.host(step.node)
        remedy = f"check `df -h` on {step.node}, then resume the run"
        for binary, staged in zip(step.params.programs, facts.programs, strict=True):
            if staged.sha256 != binary.sha256:
                run.guard()
                directory = staged.path.rpartition("/")[0]
                argv = invocation(MAKE_DIRECTORY, directory=directory)
                run_command(writer, step.node, argv, timeout_s=30.0, remedy=remedy)
                host.send(_verified_path(binary), staged.path, mode=0o755, owner="", timeout_s=SEND_S)
        for archive in step.params.images:
            if archive.names & set(facts.missing_images):
                run.guard()
                argv = invocation(IMPORT_IMAGE, images=archive.images)
                run_command(writer, step.node, argv, timeout_s=SEND_S, stdin=_verified_path(archive), remedy=remedy)
        drop_cached_facts(writer, step.node)


def _verified_path(file: BinaryFile | ImageArchive) -> Path:
    """Return the path of a file, or raise if it is no longer what the plan verified."""
    path = Path(file.path)
    try:
        problem = "" if digest(path) == file.sha256 else "has changed since the plan was made"
    except OSError as err:
        problem = f"cannot be read: {err.strerror}"
    if problem:
        raise Refused(f"{path} {problem}", remedy="put the file back and resume, or run the command again")
    return path

"""Upload binaries and images from this machine to a host, while its node is in service. Nothing there uses them yet."""

from __future__ import annotations

from pathlib import Path

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.host import check_result
from orchestrator.engine.plan import Blocked, Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import Refused
from orchestrator.maintenance.packages.files.checksums import digest
from orchestrator.maintenance.packages.files.facts import ImageArchive, ProgramFile
from orchestrator.shell import script
from orchestrator.text import names

STAGED = define("staged", script(__file__, "files/staged.sh"), 120.0)
IMPORT_IMAGE = script(__file__, "files/import_image.sh")
#: For one file, and for the whole step.
SEND_S, STAGE_FILES_S = 900.0, 3600.0


class StageFilesParams(Params, frozen=True):
    """Files on this machine."""

    ACTION = "files.stage"

    programs: tuple[ProgramFile, ...] = ()
    images: tuple[ImageArchive, ...] = ()


class StageFiles:
    """Put binaries next to the ones that they will replace, and import images."""

    params = StageFilesParams

    def probe(self, reader: ClusterReader, step: Step[StageFilesParams]) -> Facts:
        programs = step.params.programs
        parts = sections(reader.ask(step.node, STAGED, *(f"{p.version}:{p.place or p.name}" for p in programs)))
        staged = [[*section.text.split("\n"), "", ""][:3] for section in parts.get("staged", ())]
        there = set(parts.text("images").split())
        return {
            "programs": [dict(zip(("path", "sha256", "version"), each, strict=True)) for each in staged],
            "images": sorted(name for archive in step.params.images for name in archive.names - there),
        }

    def decide(self, facts: Facts, step: Step[StageFilesParams], previous: Previous) -> Decision:
        """Done when the host has the files with their checksums, and each binary reports the right version there."""
        missing = []
        for program, staged in zip(step.params.programs, facts["programs"], strict=True):
            if staged["sha256"] != program.sha256:
                missing.append(program.name)
            elif staged["version"] != program.version:
                what = f"is {staged['version']}" if staged["version"] else "does not run on this host"
                return Blocked(
                    f"{step.node}: {program.path} should be {program.name} {program.version}, but {what}",
                    "run the command again with the right file; the binaries in use were not changed",
                )
        if facts["images"]:
            missing.append(f"{len(facts['images'])} images" if len(facts["images"]) > 1 else facts["images"][0])
        return Needed(f"to upload: {names(missing, 10)}") if missing else Done("already uploaded")

    def apply(self, writer: ClusterWriter, step: Step[StageFilesParams], facts: Facts, run: StepContext) -> None:
        host, remedy = writer.host(step.node), f"check `df -h` on {step.node}, then resume the run"
        for program, staged in zip(step.params.programs, facts["programs"], strict=True):
            if staged["sha256"] != program.sha256:
                run.guard()
                directory = staged["path"].rpartition("/")[0]
                argv = ["sh", "-c", 'umask 022; mkdir -p -- "$1"', "sh", directory]
                check_result(host, host.run(argv, timeout_s=30.0, repeatable=True), remedy=remedy)
                host.send(_unchanged(program), staged["path"], mode=0o755, owner="", timeout_s=SEND_S)
        for archive in step.params.images:
            if archive.names & set(facts["images"]):
                run.guard()
                argv = ["sh", "-c", IMPORT_IMAGE, "sh", *archive.images]
                done = host.run(argv, timeout_s=SEND_S, stdin=_unchanged(archive), repeatable=True)
                check_result(host, done, remedy=remedy)
        writer.host(step.node)  # drops cached facts


def _unchanged(file: ProgramFile | ImageArchive) -> Path:
    """Return the path of a file, or raise if it is no longer what the plan verified."""
    path = Path(file.path)
    try:
        problem = "" if digest(path) == file.sha256 else "has changed since the plan was made"
    except OSError as err:
        problem = f"cannot be read: {err.strerror}"
    if problem:
        raise Refused(f"{path} {problem}", remedy="put the file back and resume, or run the command again")
    return path

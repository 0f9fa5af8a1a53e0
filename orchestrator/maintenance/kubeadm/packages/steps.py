"""Steps for the packages of a node: download, repository, installation.

Downloads and installations run as jobs: commands that keep running on the host if the connection breaks. The host
keeps each job's result, so a resumed run can read it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts import packages, queries
from orchestrator.cluster.facts.host import HostFacts, parse_host
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter, JobId, JobStatus
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.host import Completed, check_result
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
    recorded,
)
from orchestrator.errors import CommandFailed, CommandTimedOut, CommandVanished, FactUnreadable
from orchestrator.kube.versions import Version, minor, parse
from orchestrator.maintenance.kubeadm.packages.pull_errors import pull_error
from orchestrator.maintenance.kubeadm.packages.sources import FILES, SOURCES, BinarySource
from orchestrator.shell import invocation

REPOSITORY_TIMEOUT_S = 120.0


def target_version(step: Step[Any]) -> Version:
    """Return the version in a step's parameters."""
    version = parse(step.params.version)
    if version is None:
        raise FactUnreadable(f'invalid version "{step.params.version}" in the plan', remedy="start a new run")
    return version


def optional_target_version(step: Step[Any]) -> Version | None:
    """Like `target_version`, but return None if the step accepts any version."""
    return target_version(step) if step.params.version else None


def host_facts(reader: ClusterReader, node: str) -> HostFacts:
    """Read the versions and packages of a node's host."""
    return parse_host(node, reader.ask(node, queries.HOST_VERSIONS))


class PackageFacts(StepFacts, frozen=True, kw_only=True):
    """The state of some packages on a host, and of the step's job that installs them."""

    installed: dict[str, str] = {}  # package -> its version
    held: list[str] = []  # including dependencies, because the installation may change them
    fully_installed: bool = msgspec.field(default=False, name="whole")  # all of them are completely installed
    source: str = "apt"  # where the binaries come from: `apt`, `dnf` or `files`
    repository_files: list[str] = msgspec.field(name="sources", default_factory=list)
    job_state: str = msgspec.field(default="absent", name="trace")  # the `JobStatus.state` of the job
    job_succeeded: bool = msgspec.field(name="fetched", default=False)


def package_state(reader: ClusterReader, step: Step[Any]) -> PackageFacts:
    """Read the state of the step's packages."""
    host = host_facts(reader, step.node)
    job = job_status(reader, step)
    installed = {name: host.packages[name] for name in step.params.packages if name in host.packages}
    related = (*installed, *packages.DEPENDENCIES)
    all_present = len(installed) == len(step.params.packages)
    active_repository_files = [file.path for file in host.repository_files if file.used]
    return PackageFacts(
        installed={name: str(_without_vendor(package.version)) for name, package in installed.items()},
        held=sorted(name for name, package in host.packages.items() if package.held and name in related),
        fully_installed=all_present and all(package.fully_installed for package in installed.values()),
        source=host.install_method,
        repository_files=active_repository_files,
        job_state=job.state,
        job_succeeded=job.succeeded,
    )


def _without_vendor(version: Version | None) -> Version | None:
    return replace(version, vendor="") if version else None


def held_before(facts: PackageFacts, step: Step[Any], history: History) -> list[str]:
    """Return the packages that were held before the run first applied the step."""
    return (recorded(history, step.id, PackageFacts) or facts).held


def source_of(facts: PackageFacts | SetPackageRepository.Facts | MoveRepository.Facts) -> BinarySource:
    """Return where a host's binaries come from."""
    return SOURCES[facts.source]


def package_problem(facts: PackageFacts, names: tuple[str, ...], version: Version, held: list[str]) -> str:
    """Return why packages are not installed as they should be; "" when they are."""
    installed = {name: facts.installed.get(name, "not installed") for name in names}
    mismatched = [f"{name} {present}" for name, present in installed.items() if present != str(version)]
    if mismatched:
        return f"{', '.join(mismatched)} → {version}"
    if not facts.fully_installed:
        return "partly installed"
    lost = sorted(set(held) - set(facts.held))
    return f"no longer held: {', '.join(lost)}" if lost else ""


def job_status(reader: ClusterReader, step: Step[Any]) -> JobStatus:
    """Return the status of the job that the step started earlier with `run_job`."""
    return reader.job_status(step.node, JobId(step.params.plan, step.id))


def run_job(
    writer: ClusterWriter,
    step: Step[Any],
    argv: Sequence[str],
    run: StepContext,
    *,
    timeout_s: float = 0.0,
    restart: bool = False,
    report_earlier_failure: bool = False,
    on_line: Callable[[str], None] | None = None,
) -> Completed:
    """Run a command as the step's job, which keeps running on the host if the connection breaks.

    If the step has run its job before, a success is returned as it is, and a failed job runs again.

    `restart`: run it again even after a success.
    `report_earlier_failure`: if the job failed while orchestrator was disconnected, return that instead of retrying.
    `timeout_s`: by default, the step's timeout.
    """

    def report_retry(err: Exception, pause_s: float) -> None:
        run.emit("retry.scheduled", level="warning", why=str(err), in_s=round(pause_s, 1))

    job = JobId(step.params.plan, step.id)
    limit_s = timeout_s or step.timeout_s or 0.0
    return writer.run_to_completion(
        step.node,
        argv,
        job,
        timeout_s=limit_s,
        restart=restart,
        report_earlier_failure=report_earlier_failure,
        on_line=on_line,
        on_unreachable=report_retry,
    )


class PackagesParams(StepParams, frozen=True):
    """Packages, and the version that they get."""

    version: str
    packages: tuple[str, ...]


class PrefetchPackages(Converge):
    """Download packages and images while the node is in service."""

    name = "packages.prefetch"
    label = "download packages and images"

    class Params(PackagesParams, frozen=True):
        """`images`: pull the control plane's images, and not only kube-proxy's."""

        images: bool
        move_step_id: str = ""  # the node's `MoveRepository`, if the plan has one

    def probe(self, reader: ClusterReader, step: Step[Params]) -> PackageFacts:
        return package_state(reader, step)

    def decide(self, facts: PackageFacts, step: Step[Params], history: History) -> Decision:
        version = target_version(step)
        if not package_problem(facts, tuple(step.params.packages), version, held=[]):
            return Done(f"{version} is installed")
        if facts.job_succeeded:
            return Done("downloaded")
        if source_of(facts) is FILES:  # the binaries are uploaded by another step
            return Needed(f"pull any missing {version} images")
        download = f"download the {version} packages{' and images' if step.params.images else ''}"
        if not facts.repository_files:
            return _no_repository(step.node, step.params.move_step_id, download)
        return Needed(download)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: PackageFacts, run: StepContext) -> None:
        """Download. Nothing is installed, and the host's repositories stay as they are."""
        version = target_version(step)
        run.guard()
        images = "yes" if step.params.images else "no"
        prefetch = source_of(facts).script("prefetch")
        argv = invocation(
            prefetch, minor=minor(version), version=str(version), images=images, packages=_with_versions(step)
        )
        remedy = f"check that {step.node} can reach its package repository and registry"
        done = run_job(writer, step, argv, run)
        failed_pull = pull_error(done.stderr)
        if failed_pull and done.rc:
            raise CommandFailed(f"{step.node}: {failed_pull}", remedy=remedy, rc=done.rc)
        check_result(writer.host(step.node), done, remedy=remedy)
        if failed_pull and not step.params.images:
            why = f"{failed_pull}. Without a pull secret, the new kube-proxy will not start there"
            run.emit("step.warning", level="warning", why=why)


class MoveRepository(Converge):
    """Replace the legacy repository with pkgs.k8s.io or a mirror. The old file stays as `FILE.legacy.bak`.

    The legacy kubeadm deb has /etc/systemd/system/kubelet.service.d/10-kubeadm.conf, which dpkg keeps, and which hides
    the new package's file in /usr/lib. It has to stay: it may be edited, and the first debs of pkgs.k8s.io do not read
    /etc/default/kubelet. Later ones have the same settings. Source: kubernetes/release#3392, and its commit 7dbe5990.
    """

    name = "packages.move"
    label = "move to pkgs.k8s.io"

    class Params(StepParams, frozen=True):
        """A repository, and its key, which the user has trusted."""

        url: str  # of one minor version, such as `https://pkgs.k8s.io/core:/stable:/v1.24`
        key: str  # the contents of the key file, in base64

    class Facts(StepFacts, frozen=True, kw_only=True):
        source: str = "apt"
        moved: bool = False  # the host has a repository like pkgs.k8s.io, for any minor version

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        host = host_facts(reader, step.node)
        without_minor = step.params.url.rpartition("/")[0]
        moved = any(without_minor in entry for file in host.repository_files for entry in file.entries)
        return self.Facts(source=host.install_method, moved=moved)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.moved:
            return Done("the legacy repository is replaced")
        if source_of(facts) is FILES:
            return Blocked(f"{step.node} no longer gets Kubernetes from packages", "start a new upgrade")
        return Needed(f"replace the legacy repository with {step.params.url}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        argv = invocation(source_of(facts).move_script, url=step.params.url, key=step.params.key)
        remedy = f"check that /etc is writable on {step.node}, then resume"
        run_command(writer, step.node, argv, timeout_s=REPOSITORY_TIMEOUT_S, remedy=remedy)


class SetPackageRepository(Converge):
    """Switch to the repository of a minor version. The old file stays as `FILE.v1.36.bak`; apt and dnf ignore it."""

    name = "packages.repository"
    label = "switch package repository"

    class Params(StepParams, frozen=True):
        """A minor version, such as `1.37`."""

        minor: str
        move_step_id: str = ""  # the node's `MoveRepository`, if the plan has one

    class Facts(StepFacts, frozen=True, kw_only=True):
        source: str = "apt"  # where the binaries come from: `apt`, `dnf` or `files`
        minors_by_file: dict[str, list[str]] = msgspec.field(name="sources", default_factory=dict)

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        host = host_facts(reader, step.node)
        minors_by_file = {file.path: list(file.minors) for file in host.repository_files if file.used}
        return self.Facts(source=host.install_method, minors_by_file=minors_by_file)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when no repository file refers to another minor version."""
        configured = {version for file_minors in facts.minors_by_file.values() for version in file_minors}
        awaits_move = step.params.move_step_id and not configured  # the legacy repository has no minor in its URL
        if awaits_move or not facts.minors_by_file:
            return _no_repository(step.node, step.params.move_step_id, f"switch to {step.params.minor}")
        if not configured:  # no URL contains a version
            return Done("the repository has all minor versions")
        if others := sorted(configured - {step.params.minor}):
            return Needed(f"switch from {', '.join(others)} to {step.params.minor}")
        return Done(f"the repository is for {step.params.minor}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Edit the repository files on the host: they may contain credentials, which must not leave it."""
        run.guard()
        source = source_of(facts)
        argv = invocation(source.script("repository"), minor=step.params.minor)
        remedy = f"check {source.diagnostic_commands} on {step.node}, then resume"
        run_command(writer, step.node, argv, timeout_s=REPOSITORY_TIMEOUT_S, remedy=remedy)


class InstallPackages(Converge):
    """Install packages of a version. Held packages are held again."""

    name = "packages.install"
    label = "install kubeadm"

    class Params(PackagesParams, frozen=True):
        """What is installed."""

    def probe(self, reader: ClusterReader, step: Step[Params]) -> PackageFacts:
        return package_state(reader, step)

    def decide(self, facts: PackageFacts, step: Step[Params], history: History) -> Decision:
        version = target_version(step)
        problem = package_problem(facts, tuple(step.params.packages), version, held_before(facts, step, history))
        return Needed(problem) if problem else Done(f"{version} is installed")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: PackageFacts, run: StepContext) -> None:
        run.guard()
        install(writer, step, facts, run)


def install(
    writer: ClusterWriter,
    step: Step[Any],
    facts: PackageFacts,
    run: StepContext,
    *,
    install_script: str = "",
    remedy: str = "",
) -> None:
    """Install the step's packages with `install_script`; by default with the source's plain install script."""
    # An interrupted attempt may have lifted the holds, so use those from before the first one.
    held = " ".join(run.first_facts(facts).held)
    source = source_of(facts)
    repository_files = " ".join(facts.repository_files)
    argv = invocation(
        install_script or source.install_script(), held=held, sources=repository_files, packages=_with_versions(step)
    )
    result = run_installation(writer, step, argv, facts.job_state, run)
    remedy = remedy or f"check {source.diagnostic_commands} on {step.node}, then resume"
    check_result(writer.host(step.node), result, remedy=remedy)


def run_installation(
    writer: ClusterWriter, step: Step[Any], argv: Sequence[str], job_state: str, run: StepContext
) -> Completed:
    """Run the step's job, which installs packages. `job_state` is the state of an earlier attempt."""
    # The packages are not as they should be, so an earlier job must run again, whatever its exit code was.
    has_run_before = job_state == "ended"
    try:
        return run_job(writer, step, argv, run, restart=has_run_before)
    except (CommandTimedOut, CommandVanished) as err:
        err.remedy = f"check that {step.node} is up, then resume the run"
        raise


def _with_versions(step: Step[Any]) -> list[str]:
    """Return the step's packages as the scripts of all sources take them: `kubelet=1.37.2-*`."""
    return [f"{name}={packages.pattern(target_version(step))}" for name in step.params.packages]


def _no_repository(node: str, move_step_id: str, preview_reason: str) -> Blocked:
    return Blocked(
        f"{node}: no Kubernetes package repository (…/core:/stable:/v1.36/) is configured, and no other"
        " repository offers kubeadm",
        f"update the package lists on {node}, or add a repository: {packages.CHANGE_REPOSITORY}",
        unblocked_by=move_step_id,
        preview_reason=preview_reason,
    )

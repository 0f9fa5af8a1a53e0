"""The steps of `node run`: copy the user's files to a host, and run the user's command there once.

The command runs as a "job": a systemd unit on the host that outlives the SSH connection.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter, JobId
from orchestrator.cluster.user_commands import Variables, exports, with_variables
from orchestrator.engine.actions import Converge, StepContext, Wait
from orchestrator.engine.host import format_command, plan_directory
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import CommandFailed, CommandTimedOut, CommandVanished, HostError, OtherMachine
from orchestrator.kube import versions
from orchestrator.maintenance.drain.cordon_steps import uncordoned_meanwhile
from orchestrator.maintenance.etcd.quorum import wait_until_member_may_restart
from orchestrator.maintenance.kubeadm.components.crashes import NODE_COMPONENTS, CrashWatch
from orchestrator.maintenance.kubeadm.packages.files.checksums import digest
from orchestrator.maintenance.kubeadm.packages.steps import job_status, run_job
from orchestrator.maintenance.nodes.updates.host_command import LocalFile, has_version
from orchestrator.maintenance.run_steps import delete_plan_files, left_on_host
from orchestrator.messages import suggest
from orchestrator.messages.text import names, printable_line, without_passwords
from orchestrator.shell import invocation, script
from orchestrator.transport.detached import Unit

READ_WORKING_DIRECTORY = define("working-directory", script(__file__, "working_directory.sh"), 120.0)
READ_PENDING_SHUTDOWN = define("shutdown", script(__file__, "shutdown_pending.sh"), 30.0)
RUN_USER_COMMAND = script(__file__, "run_user_command.sh")
#: The state of a job that the host has no trace of.
_NOT_STARTED = "absent"
#: `READ_WORKING_DIRECTORY` always looks up a program too. Pass this one if only the files matter.
_ANY_PROGRAM = "true"
#: Timeouts in seconds.
SEND_S = 1800.0
_QUICK_S = 30.0
#: How much of a failed command's output its error shows.
_MAX_LINES = 8
_MAX_CHARACTERS = 200


def _working_directory(step: Step[Any]) -> str:
    """Return the directory on the host that receives the user's files, and in which the command runs."""
    return f"{plan_directory(step.params.plan)}/files"


def _create_working_directory(writer: ClusterWriter, step: Step[Any]) -> None:
    argv = ["install", "-d", "-m", "700", plan_directory(step.params.plan), _working_directory(step)]
    run_command(writer, step.node, argv, timeout_s=_QUICK_S)


class CopyCommandFiles(Converge):
    """Copy the files, and check that the host has the program, while all nodes are still in service."""

    name = "command.send"
    label = "copy files"

    class Params(StepParams, frozen=True):
        """The first word of the command, and its files."""

        program: str
        files: tuple[LocalFile, ...] = ()

    class Facts(StepFacts, frozen=True, kw_only=True):
        missing: list[str] = []  # the names of the files that the host lacks
        changed: list[str] = []  # the local paths of missing files that were modified since the plan was made
        has_program: bool = False

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        parts = sections(reader.ask(step.node, READ_WORKING_DIRECTORY, _working_directory(step), step.params.program))
        checksum_lines = parts.text("files").splitlines()
        missing = [file for file in step.params.files if _sha256sum_line(file, step) not in checksum_lines]
        program_is_copied_file = any(step.params.program == f"./{file.name}" for file in step.params.files)
        return self.Facts(
            missing=[file.name for file in missing],
            changed=[file.path for file in missing if not _is_unchanged(file)],
            has_program=program_is_copied_file or bool(parts.text("program")),
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if not facts.has_program:
            return Blocked(
                f"{step.node}: command not found: {step.params.program}",
                "to copy a script from this machine, pass a relative path, such as ./script.sh\n"
                "for pipes and other shell syntax, use --command 'TEXT'",
            )
        if facts.changed:
            return Blocked(f"{names(facts.changed)} changed since the run started", "restore it, or start a new run")
        return Needed(f"copy {names(facts.missing)}") if facts.missing else Done("the host has what the command needs")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        directory = _working_directory(step)
        _create_working_directory(writer, step)
        for file in step.params.files:
            if file.name in facts.missing:
                run.guard()
                host = writer.host(step.node)
                host.send(Path(file.path), f"{directory}/{file.name}", mode=0o755, owner="root:root", timeout_s=SEND_S)


def _sha256sum_line(file: LocalFile, step: Step[Any]) -> str:
    return f"{file.sha256}  {_working_directory(step)}/{file.name}"


def _is_unchanged(file: LocalFile) -> bool:
    try:
        return digest(Path(file.path)) == file.sha256
    except OSError:
        return False


class RunPreparation(Converge):
    """Run the command of `--prepare` while the node is in service. Like `RunHostCommand`, it runs once."""

    name = "command.prepare"
    label = "prepare the host"

    class Params(StepParams, frozen=True):
        """The user's command."""

        argv: tuple[str, ...]
        run_timeout_s: float
        variables: Variables = ()  # the playbook variables that the command uses

    class Facts(StepFacts, frozen=True, kw_only=True):
        succeeded: bool = False

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(succeeded=job_status(reader, step).succeeded)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.succeeded:
            return Done("exited with code 0")
        return _command_needed(step.params.argv)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        _run_once(writer, step, run, "the --prepare command")


class RunHostCommand(Converge):
    """Run the command, and follow it across lost connections and resumes.

    It runs again only when the user resumes after a reported failure.
    """

    name = "command.run"
    label = "run the command"

    class Params(StepParams, frozen=True):
        """The user's command."""

        NEEDS_CONFIRMATION = True  # it can lose data, so the user confirms the plan even for a single node

        argv: tuple[str, ...]
        run_timeout_s: float
        variables: Variables = ()  # the playbook variables that the command uses

    class Facts(StepFacts, frozen=True, kw_only=True):
        state: str = _NOT_STARTED  # of the job
        succeeded: bool = False
        going_down: bool = False  # the command has started or scheduled a reboot
        connection_error: str = msgspec.field(default="", name="away")  # why the host is unreachable
        schedulable: bool = False  # only read while the command has not started

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        try:
            job = job_status(reader, step)
            going_down = job.succeeded and "shutdown" in sections(reader.ask(step.node, READ_PENDING_SHUTDOWN))
        except OtherMachine:  # a different machine has answered, so waiting does not help
            raise
        except HostError as err:
            return self.Facts(connection_error=str(err))
        schedulable = job.state == _NOT_STARTED and not reader.node(step.node).unschedulable
        return self.Facts(state=job.state, succeeded=job.succeeded, going_down=going_down, schedulable=schedulable)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        has_started = step.id in history  # from then on, the command itself may have cut the connection
        if facts.connection_error and not has_started:
            return Blocked(facts.connection_error, str(suggest.orchestrator("hosts check", step.node)))
        if facts.connection_error:
            return Needed(facts.connection_error)
        if facts.going_down:
            return Needed("the command succeeded, and the host is about to reboot")
        if facts.succeeded:
            return Done("exited with code 0")
        if blocked := uncordoned_meanwhile(step, history, schedulable=facts.schedulable):
            return blocked
        return _command_needed(step.params.argv)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if facts.succeeded or facts.connection_error:
            return  # the runner only has to wait for the host
        if facts.state == _NOT_STARTED:  # the command may restart etcd, so check the quorum before its first start
            wait_until_member_may_restart(writer, step, job_state=_NOT_STARTED, run=run)
        if step.node in step.params.control_planes:
            run.emit("step.progress", api_down=True)  # the command may restart the API server
        _run_once(writer, step, run, "the command")


def _command_needed(argv: tuple[str, ...]) -> Needed:
    """Return the decision to start the command, or to follow it."""
    # `again` repeats `apply`, not the command: `_run_once` follows a job that has already started. Without it, the
    # runner would only wait after an `apply` that did nothing, such as while the host was unreachable.
    return Needed(format_command([*map(without_passwords, argv)]), again=True)


def _run_once(writer: ClusterWriter, step: Step[Any], run: StepContext, what: str) -> None:
    """Start the step's command, or follow it if it is running. Errors call it `what`."""
    run.guard()
    command = step.params.argv
    if step.params.variables:
        file = f"{_working_directory(step)}/.orchestrator-variables"  # removed with the command's other files
        _create_working_directory(writer, step)
        content = exports(step.params.variables)
        writer.host(step.node).write(file, content, mode=0o600, owner="root:root", timeout_s=_QUICK_S)
        command = with_variables(command, file)
    argv = invocation(
        RUN_USER_COMMAND, directory=_working_directory(step), node=step.node, run=run.run_id, command=command
    )
    try:
        done = run_job(writer, step, argv, run, timeout_s=step.params.run_timeout_s, report_earlier_failure=True)
    except (CommandTimedOut, CommandVanished) as err:
        err.remedy = _unknown_result_hint(step.node, Unit(step.params.plan, step.id).directory)
        raise
    if done.rc:
        output = (done.stderr.strip() or done.stdout.strip()).decode(errors="replace").splitlines()
        quoted = (f"  | {printable_line(line)[:_MAX_CHARACTERS]}" for line in output[-_MAX_LINES:])
        raise CommandFailed(
            "\n".join([f"{step.node}: {what} exited with code {done.rc}", *quoted]),
            remedy=f"fix the cause, then resume the run, which runs {what} on {step.node} again\n"
            "to change the command or its files, undo the run and start a new one",
            rc=done.rc,
        )


def _unknown_result_hint(node: str, directory: str) -> str:
    """Return the hint for an error whose message has already named the job's directory."""
    return (
        f"it is not run again automatically; read stdout and stderr in that directory on {node}\n"
        f"if it did its work: cd {directory} && rm -f timed_out && echo 0 > rc\n"
        f"to run it again: rm -r {directory}\n"
        "then resume the run"
    )


class AwaitKubeletVersion(Wait):
    """Wait until the node reports the version that the command installs."""

    name = "kubelet.await"
    label = "wait for the kubelet's version"

    class Params(StepParams, frozen=True):
        """The version, such as `v1.37.2+k3s1`."""

        version: str

    class Facts(StepFacts, frozen=True, kw_only=True):
        version: str = ""

    def describe(self, step: Step[Any]) -> str:
        return f"wait until the kubelet reports {step.params.version}"

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(version=reader.node(step.node).kubelet_version)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        wanted = versions.parse(step.params.version)
        if wanted and has_version(facts.version, wanted):
            return Done(f"the kubelet reports {facts.version}")
        return Needed(f"{step.node} reports kubelet {facts.version}, not {step.params.version}", again=True)

    def watch(self, reader: ClusterReader, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Raise if the kubelet or its runtime keeps crashing."""
        crash = self.tools.shared(CrashWatch, self.clock).observe(reader, step, NODE_COMPONENTS)
        if crash and crash.is_permanent:
            raise crash.error(step.node)


class RemoveCommandFiles(Converge):
    """In an undo: refuse while the command is running, and remove its files, which may contain secrets."""

    name = "command.remove"
    label = "remove the command's files"

    class Params(StepParams, frozen=True):
        """The ID of the step that runs the command."""

        step: str

    class Facts(StepFacts, frozen=True, kw_only=True):
        running: bool = False
        has_files: bool = msgspec.field(default=False, name="left")
        connection_error: str = msgspec.field(default="", name="away")  # why the host is unreachable

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        try:
            job = reader.job_status(step.node, JobId(step.params.plan, step.params.step))
            parts = sections(reader.ask(step.node, READ_WORKING_DIRECTORY, _working_directory(step), _ANY_PROGRAM))
        except HostError as err:
            return self.Facts(connection_error=str(err))
        has_job_files = job.state != _NOT_STARTED
        return self.Facts(running=job.state == "running", has_files=has_job_files or "files" in parts)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.running:
            stop = f"systemctl stop {Unit(step.params.plan, step.params.step).name}"
            return Blocked(f"the command is still running on {step.node}", f"wait for it, or stop it there: {stop}")
        if facts.connection_error:
            return left_on_host(step, plan_directory(step.params.plan), facts.connection_error)
        return Needed("files to remove") if facts.has_files else Done("no files are left")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        delete_plan_files(writer, step)

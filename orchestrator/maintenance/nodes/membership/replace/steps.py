"""Steps that create and destroy machines with the user's commands. Both commands get JSON on standard input.

The `replace` strategy uses them to swap each old worker for a new machine.
"""

from __future__ import annotations

import json
from typing import Any

import msgspec

from orchestrator.cluster import created
from orchestrator.cluster.nodes import find_node
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.cluster.user_commands import Variables, local_environment
from orchestrator.engine.actions import Converge, RunOnce, StepContext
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
)
from orchestrator.errors import CommandFailed
from orchestrator.formats.decoding import decoder
from orchestrator.messages import suggest


class MachineAnswer(msgspec.Struct, frozen=True):
    """What the command that creates a machine prints. Without an address, SSH uses the machine's name."""

    address: str = ""


class CreateMachine(Converge):
    """Create a machine with the user's command. After a crash, the command runs again."""

    name = "replace.create"
    label = "create a machine"

    creates_host = True  # so a preview assumes that the node's later steps are needed

    class Params(StepParams, frozen=True):
        """The command that creates the machine."""

        argv: tuple[str, ...]
        run_timeout_s: float
        replaces: str  # the old node
        version: str  # the version of Kubernetes that the new node will have
        variables: Variables = ()  # the playbook variables that the command uses

    class Facts(StepFacts, frozen=True, kw_only=True):
        address: str | None  # None until this plan has created the machine

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Read the address that `apply` has saved in a local file. Ignore a file from another plan."""
        machine = created.read(reader.local_file(created.file_name(step.node)))
        return self.Facts(address=machine.address if machine and machine.plan == step.params.plan else None)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.address is None:
            return Needed(f"a machine for {step.node}, to replace {step.params.replaces}")
        return Done(f"its address is {facts.address}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        params = step.params
        request = {"name": step.node, "replaces": params.replaces, "version": params.version}
        done = _run_user_command(writer, params, request, run)
        try:
            answer = decoder(MachineAnswer).decode(done.stdout.strip() or b"{}")
        except msgspec.MsgspecError as err:
            text = done.stdout.decode(errors="replace").strip()
            raise CommandFailed(
                f"--create-machine for {step.node} did not print JSON such as"
                f' {{"address": "10.0.0.7"}}: {text[:200]} ({err})',
                remedy="make it print other text to standard error, then resume",
            ) from err
        machine = created.CreatedMachine(params.plan, answer.address or step.node)
        created.save(writer.local_path(created.file_name(step.node)), machine)


class DestroyMachine(RunOnce):
    """Destroy a removed node's machine with the user's command. After a crash, the command runs again."""

    name = "replace.destroy"
    label = "destroy the machine"

    class Params(StepParams, frozen=True):
        """The command that destroys the machine."""

        argv: tuple[str, ...]
        run_timeout_s: float
        removed: str  # the id of the step that deletes the node
        variables: Variables = ()  # the playbook variables that the command uses

    class Facts(StepFacts, frozen=True, kw_only=True):
        node: bool  # the machine is still a node

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(node=find_node(reader, step.node) is not None)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked while the node is in the cluster."""
        command_text = "your command"  # its text may contain a token
        if facts.node:
            text = f"{step.node} is still a node, so its machine is not destroyed"
            return Blocked(
                text,
                str(suggest.orchestrator("node remove", step.node)),
                unblocked_by=step.params.removed,
                preview_reason=command_text,
            )
        return Needed(command_text)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        params = step.params
        _run_user_command(
            writer, params, {"name": step.node, "address": params.address, "providerId": params.provider}, run
        )

    def result(self, facts: Facts, step: Step[Any]) -> str:
        return "destroyed"


def _run_user_command(
    writer: ClusterWriter,
    params: CreateMachine.Params | DestroyMachine.Params,
    request: dict[str, Any],
    run: StepContext,
) -> Completed:
    """Run a user command on this machine, with `request` on standard input."""
    run.guard()
    content = json.dumps(request).encode() + b"\n"
    option = "create-machine" if isinstance(params, CreateMachine.Params) else "destroy-machine"
    label = f"the {option} command"
    with local_environment(writer.chosen_context(), dict(params.variables)) as env:
        host = writer.this_machine(env)
        done = host.run(params.argv, timeout_s=params.run_timeout_s, sudo=False, stdin=content, label=label)
    return check_result(host, done, remedy="fix the command, then resume")

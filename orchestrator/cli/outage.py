"""Explain that the API is unreachable because the cluster is stopped or being restored.

`cluster stop` and an etcd restore take the API down on purpose, and leave traces on the control plane hosts. Those
hosts can still be asked, at the addresses that an earlier command saved.
"""

from __future__ import annotations

from orchestrator.cli.parsed_command import ParsedCommand
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.topology import saved_hosts
from orchestrator.cluster.unfinished.check import read_unfinished_work, remedy_for
from orchestrator.cluster.unfinished.facts import UnfinishedState
from orchestrator.cluster.unfinished.table import REFUSED_IN
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiUnreachable
from orchestrator.kube.failures import outage_remedy
from orchestrator.messages import suggest

#: The states that take the API down.
_WITHOUT_API = (UnfinishedState.STOPPED, UnfinishedState.RESTORING)
#: The keys of REFUSED_IN are the commands that check the hosts for unfinished states.
_COMMANDS_USING_HOSTS = (*REFUSED_IN, "upgrade plan", "status")


def explain_outage(app: Connection, typed: ParsedCommand, err: ApiUnreachable) -> None:
    """Add the state that keeps the API down to an error, with the command that resolves it.

    Only commands that would have used the hosts anyway connect to them. Plain `status` only suggests `--hosts`.
    """
    command = " ".join(typed.path)
    if command == "etcd status":  # do not suggest the command that has just failed
        etcd_status_hint = outage_remedy()
        err.remedy = "\n".join(line for line in err.remedy.splitlines() if line != etcd_status_hint)
    control_planes = [host for host in saved_hosts(app).values() if host.control_plane]
    if not control_planes:
        return
    if command == "status" and not typed.value_of("--hosts"):
        err.remedy += f"\nto see if the cluster is stopped or being restored: {suggest.orchestrator('status --hosts')}"
        return
    if command not in _COMMANDS_USING_HOSTS:
        return
    app.machines.add_nodes(control_planes)
    attempts = attempt_all([host.name for host in control_planes], app.read_client.ask_whether_up)
    reachable_hosts = [attempt.item for attempt in attempts if attempt.value and attempt.value.alive]
    findings = read_unfinished_work(app.read_client, reachable_hosts)
    for finding in findings:
        err.add_note(str(finding))
    if causes := [finding for finding in findings if finding.state in _WITHOUT_API]:
        err.remedy = remedy_for(causes)

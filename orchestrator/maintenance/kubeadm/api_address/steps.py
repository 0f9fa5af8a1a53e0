"""Steps that move the API's virtual IP away from a node, and let the node hold it again.

A manager is the program that assigns the address to a host: keepalived or kube-vip. A host is paused while a handover
keeps its keepalived stopped. A systemd timer then starts keepalived again, even if the run is killed.
"""

from __future__ import annotations

from orchestrator.cluster.commands import drop_cached_facts, run_command
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import HostError
from orchestrator.formats.addresses import join_host_port
from orchestrator.maintenance.kubeadm.api_address.facts import KUBE_VIP
from orchestrator.maintenance.kubeadm.api_address.survey import read_addresses, read_reachable
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.shell import invocation, script

HAND_OVER = script(__file__, "hand_over.sh")
START_KEEPALIVED = script(__file__, "start_keepalived.sh")
CLOSE_STALE_CONNECTIONS = script(__file__, "close_stale_connections.sh")
DISABLE_KEEPALIVED = script(__file__, "disable_keepalived.sh")
#: After this time, the host's timer starts keepalived again, even if the node's maintenance is not finished.
PAUSE_S = 900
_COMMAND_S = 60.0


def _api_server_works(reader: ClusterReader, node: str) -> bool:
    problem, _version = parse_api(reader.ask(node, queries.API, queries.CHECK_ONCE))
    return not problem


class HandOverAddress(Converge):
    """Move the API's virtual IP to another node, before this node's API server stops."""

    name = "address.hand_over"
    label = "hand over the API's address"

    class Params(StepParams, frozen=True, kw_only=True):
        """The address, and who manages it."""

        virtual_ip: str
        port: int
        manager: str  # `keepalived` or `kube-vip`
        successors: tuple[str, ...]  # the nodes that could hold the address when the plan was made
        required: bool = False  # the node never comes back, so the run stops if no other can take the address

    class Facts(StepFacts, frozen=True, kw_only=True):
        holds: bool = False  # the step's node has the address
        interface: str = ""  # the one that has the address
        other_holders: list[str] = []
        ready: list[str] = []  # the successors that can take the address, and have a working API server

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        address = step.params.virtual_ip
        url = f"https://{join_host_port(address, step.params.port)}"
        assigned = read_addresses(reader, step.node, url).assigned
        if address not in assigned:
            return self.Facts()
        others = read_reachable(reader, step.params.successors, url)
        candidates = [
            node for node, host in others.items() if address in host.manager_by_address and not host.keepalived_paused
        ]
        checks = attempt_all(candidates, lambda node: _api_server_works(reader, node))
        return self.Facts(
            holds=True,
            interface=assigned[address],
            other_holders=[node for node, host in others.items() if address in host.assigned],
            ready=[check.item for check in checks if not check.error and check.value],
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the address is elsewhere, or has nowhere to go."""
        address = step.params.virtual_ip
        if not facts.holds:
            return Done(f"{address} is on another node")
        if facts.other_holders:  # as with BGP
            return Done(f"{address} is also on {names(facts.other_holders)}")
        if facts.ready:  # may take several attempts: this node's kube-vip can win the next election too
            return Needed(f"stop {step.params.manager}, so that {address} moves to another node", again=True)
        why = f"no other node with a working API server can take over {address}"
        if step.params.required:
            remedy = f"check {step.params.manager} on {names(step.params.successors)}: {suggest.orchestrator('doctor')}"
            return Blocked(why, remedy)
        return Done(why)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        params = step.params
        run.guard()
        argv = invocation(
            HAND_OVER, manager=params.manager, address=params.virtual_ip, port=str(params.port), pause_s=str(PAUSE_S)
        )
        remedy = f"check the log of {params.manager} on {names(facts.ready)}, then resume"
        if params.manager == KUBE_VIP:  # Source: dell/omnia#4992: its election may go through the address itself
            remedy += (
                f"\nif no node has the address, add it on {step.node}, and delete it there once another node has it:"
                f"\n`ip address add {params.virtual_ip} dev {facts.interface}`"
            )
        run_command(writer, step.node, argv, timeout_s=_COMMAND_S, remedy=remedy)
        drop_cached_facts(writer, *facts.ready)


class StartKeepalived(Converge):
    """Start keepalived again after a handover. If it takes the address back, let the API's clients reconnect."""

    name = "address.start_keepalived"
    label = "start keepalived"

    class Params(StepParams, frozen=True):
        """keepalived ran on the step's node when the plan was made."""

        virtual_ip: str = ""  # empty in an undo, which drains no node afterwards
        successors: tuple[str, ...] = ()  # the other nodes that can hold the address

    class Facts(StepFacts, frozen=True, kw_only=True):
        stopped: bool = False  # also true if it is running, but the timer has not been canceled yet
        unreachable: bool = False
        stale: list[str] = []  # the successors that have lost the address, but still have connections on it

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        try:
            host = read_addresses(reader, step.node)
        except HostError:
            if not step.params.is_undo:
                raise
            return self.Facts(unreachable=True)  # an undo must work for a host that did not come back
        if host.keepalived_paused or not host.keepalived_runs:
            return self.Facts(stopped=True)
        return self.Facts(stale=_with_stale_connections(reader, step.params))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.unreachable:
            return Done("the host is unreachable; its timer or its next boot starts keepalived")
        if facts.stopped:
            return Needed("start keepalived again")
        if facts.stale and step.id not in history:  # as after a reboot; only once, because not every kernel can do it
            return Needed(f"close the stale connections to {step.params.virtual_ip} on {names(facts.stale)}")
        return Done("keepalived is running")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        address = step.params.virtual_ip
        run.guard()
        start_keepalived(writer, step.node, awaited_address=address)
        drop_cached_facts(writer, *step.params.successors)
        for node in _with_stale_connections(writer, step.params):
            run.guard()
            argv = invocation(CLOSE_STALE_CONNECTIONS, address=address)
            run_command(writer, node, argv, timeout_s=_COMMAND_S, remedy="resume the run")


def _with_stale_connections(reader: ClusterReader, params: StartKeepalived.Params) -> list[str]:
    """Return the previous holders of the address. A kube-proxy there is cut off, and would miss the next drain."""
    address = params.virtual_ip
    hosts = read_reachable(reader, params.successors)
    return [node for node, host in hosts.items() if address in host.connected and address not in host.assigned]


def start_keepalived(writer: ClusterWriter, node: str, *, awaited_address: str = "") -> None:
    """Start keepalived, and cancel the timer that would have done so. Wait briefly for it to take that address."""
    remedy = f"check `journalctl -u keepalived` on {node}, then try again"
    argv = invocation(START_KEEPALIVED, address=awaited_address)
    run_command(writer, node, argv, timeout_s=_COMMAND_S, remedy=remedy)


class DisableKeepalived(Converge):
    """Turn keepalived off on a host that has left the control plane, so that it never takes the address back."""

    name = "address.disable_keepalived"
    label = "disable keepalived"

    class Params(StepParams, frozen=True):
        """No parameters: the keepalived of the step's node has the API's address in its configuration."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        would_run: bool = False  # now, after a timer, or after a boot

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        host = read_addresses(reader, step.node)
        return self.Facts(would_run=host.keepalived_runs or host.keepalived_paused or host.keepalived_enabled)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Needed("stop and disable keepalived") if facts.would_run else Done("keepalived is disabled")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        remedy = f"run `systemctl disable --now keepalived` on {step.node}, then resume"
        run_command(writer, step.node, invocation(DISABLE_KEEPALIVED), timeout_s=_COMMAND_S, remedy=remedy)

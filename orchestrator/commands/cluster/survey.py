"""Find the hosts of a cluster and the record of its stop, with or without the API.

`cluster stop` leaves a `StopRecord` on each control plane node. The record lists all hosts, so they can be found while
the API is down.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.topology import Topology, discover, validate_via_hosts
from orchestrator.commands.cluster.api_steps import start_command
from orchestrator.commands.cluster.checks import check_not_managed
from orchestrator.commands.cluster.facts import ClusterHost, HostPowerFacts, StopRecord
from orchestrator.commands.cluster.host_steps import read_power_facts
from orchestrator.engine.events import Event
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiError, ApiForbidden, BadUsage, HostUnreachable, Refused
from orchestrator.kube.model import Node
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.bodies import utc
from orchestrator.transport.locate import destination_of

#: The time between two attempts to reach hosts that are off.
PAUSE_S = 2.0
#: A clock may be corrected by this much while its host is off.
MAX_CLOCK_SKEW_S = 60.0


@dataclass(frozen=True, slots=True)
class PowerSurvey:
    """The hosts of a cluster. All of them are reachable."""

    nodes: tuple[Node, ...]  # from the API; empty if it is down
    api_error: ApiError | None  # why the API is down; None if it is up
    hosts: tuple[ClusterHost, ...]  # without the skipped ones
    facts_by_host: Mapping[str, HostPowerFacts]  # its copy of the record, its clock and its certificates
    record: StopRecord | None


def survey_hosts(app: Connection, via: str, skipped: Sequence[str], wait_s: float | None) -> PowerSurvey:
    """Query all hosts except `skipped`, and wait up to `wait_s` for those that are off."""
    topology = _discover_topology(app, via)
    poll = _HostPoll(app, _hosts_to_ask(topology, skipped), skipped, wait_s)
    if topology.api_error:
        return _survey_without_api(app, topology, poll, via, skipped)
    poll.wait_for_all_hosts()
    return _survey_services(app, topology, poll.facts_by_host, skipped, nodes_from_api=topology.nodes)


def _survey_without_api(
    app: Connection, topology: Topology, poll: _HostPoll, via: str, skipped: Sequence[str]
) -> PowerSurvey:
    """Take the list of hosts from the record of the stop, if a host has one."""
    if first_record := poll.wait_for_record():
        poll.wait_for_hosts_of(first_record)

    if record := poll.record:  # one of the recorded hosts may have a newer record than `first_record`
        hosts = tuple(host for host in record.hosts if host.name not in skipped)
        _require_api_server(hosts)
        return PowerSurvey(
            nodes=(), api_error=topology.api_error, hosts=hosts, facts_by_host=poll.facts_by_host, record=record
        )
    if via:
        raise Refused(
            f"{via} has no record of a stop, and the API is unreachable: {topology.api_error}",
            remedy="pass a control plane node of this cluster with --via; after a power outage, wait for the API",
        )
    # No host has a record, as after a power outage. Rely on the hosts that this machine has saved.
    return _survey_services(app, topology, poll.facts_by_host, skipped, nodes_from_api=())


def _survey_services(
    app: Connection,
    topology: Topology,
    known_facts: Mapping[str, HostPowerFacts],
    skipped: Sequence[str],
    *,
    nodes_from_api: tuple[Node, ...],
) -> PowerSurvey:
    """Build the list of hosts by asking those in `topology` what they run."""
    hosts = _read_host_services(topology, skipped)
    facts_by_host = dict(known_facts)
    for host in hosts:
        if host.name not in facts_by_host:  # a newly found host that is not a node; it may have a record too
            facts_by_host[host.name] = read_power_facts(app.reader, host.name)
    _require_api_server(hosts)
    return PowerSurvey(nodes_from_api, topology.api_error, hosts, facts_by_host, _newest_record(app, facts_by_host))


def _require_api_server(hosts: Sequence[ClusterHost]) -> None:
    if not any(host.has(API_SERVER) for host in hosts):
        raise Refused(
            f"none of these hosts has an API server: {names([host.name for host in hosts]) or 'all are skipped'}",
            remedy="skip fewer hosts, or list hosts that are not nodes in services.hosts; "
            f"see `{suggest.orchestrator('help settings')}`",
        )


def _hosts_to_ask(topology: Topology, skipped: Sequence[str]) -> Mapping[str, Node]:
    """Return the host of --via, or else all discovered hosts. Refuse an unknown --skip-node."""
    discovered = topology.hosts
    if via_hosts := topology.via_hosts:  # the other hosts are not known yet, so `skipped` cannot be checked
        return {host.name: host for host in via_hosts}
    api_error = topology.api_error
    if api_error and not discovered:
        api_error.remedy += "\nif the cluster is stopped, pass one of its control plane nodes with --via [USER@]HOST"
        raise api_error
    _check_skipped_hosts(skipped, [*discovered])
    return discovered


class _HostPoll:
    """Collects the facts of hosts as they come up."""

    def __init__(
        self, app: Connection, hosts: Mapping[str, Node], skipped: Sequence[str], wait_s: float | None
    ) -> None:
        self._app = app
        self._hosts = hosts
        self._skipped = skipped
        self._deadline = app.clock.now() + (math.inf if wait_s is None else wait_s)
        self._unreachable: dict[str, str] = {}
        self.facts_by_host: dict[str, HostPowerFacts] = {}
        self.record: StopRecord | None = None  # the newest one in `facts_by_host`

    @property
    def problems(self) -> dict[str, str]:
        """The hosts to wait for, with the reason."""
        return self._unreachable | _not_ready_to_start(self.facts_by_host, self.record)

    def wait_for_all_hosts(self) -> None:
        self._ask_remaining_hosts()
        while self.problems:
            self._wait_and_ask_again()

    def wait_for_record(self) -> StopRecord | None:
        """Return a record as soon as any host has one; None once all hosts are up without one."""
        self._ask_remaining_hosts()
        while self.problems and not self.record:
            self._wait_and_ask_again()
        return self.record

    def wait_for_hosts_of(self, record: StopRecord) -> None:
        """Wait for the hosts that the record lists, instead of those that were discovered."""
        self._switch_to_hosts_of(record)
        self.wait_for_all_hosts()

    def _ask_remaining_hosts(self) -> None:
        remaining = [
            host for name, host in self._hosts.items() if name not in self._skipped and name not in self.facts_by_host
        ]
        new_facts, self._unreachable = _ask_hosts(self._app, remaining)
        self.facts_by_host |= new_facts
        self.record = _newest_record(self._app, self.facts_by_host)

    def _switch_to_hosts_of(self, record: StopRecord) -> None:
        """Forget the hosts that the record does not list, and add those that it does."""
        recorded = {host.name: host.as_node for host in record.hosts}
        new_names = [name for name in recorded if name not in self._hosts]
        _check_skipped_hosts(self._skipped, known=[*self._hosts, *new_names])
        self._hosts = recorded
        self.facts_by_host = {name: self.facts_by_host[name] for name in recorded if name in self.facts_by_host}

    def _wait_and_ask_again(self) -> None:
        """Pause, and ask the hosts with problems again. Raise HostUnreachable if the time is up."""
        problems = self.problems
        # Only hosts without facts are asked, so forget the facts of those with problems.
        self.facts_by_host = {name: facts for name, facts in self.facts_by_host.items() if name not in problems}
        if self._app.clock.now() >= self._deadline:
            raise _unavailable_error(problems, all_unavailable=not self.facts_by_host)
        self._app.sink.emit(Event("status.waiting", {"why": _waiting_text(problems, self._unreachable)}))
        self._app.clock.sleep(PAUSE_S)
        self._ask_remaining_hosts()


def _discover_topology(app: Connection, via: str) -> Topology:
    """Find the hosts, without waiting for the API of a stopped cluster."""
    via_hosts = [via] if via else []
    validate_via_hosts(via_hosts)
    _require_kubeconfig(app)  # it identifies the cluster, even with --via
    topology = discover(app, via_hosts, retry=False)
    if isinstance(topology.api_error, ApiForbidden):
        raise topology.api_error
    if topology.api_error:
        # The API may come up during this run, so later requests must keep retrying.
        app.session.expects_api = True
    else:
        check_not_managed(topology.nodes)
    return topology


def _require_kubeconfig(app: Connection) -> None:
    _ = app.reader  # created on first use, which raises without a kubeconfig


def _ask_hosts(app: Connection, hosts: Sequence[Node]) -> tuple[dict[str, HostPowerFacts], dict[str, str]]:
    """Return the facts of the hosts that respond, and the errors of those that are unreachable."""

    def ask(name: str) -> HostPowerFacts:
        answer = app.reader.ask_whether_up(name)  # fails fast, whereas `read_power_facts` would retry for 30 s
        if not answer.alive:
            raise HostUnreachable(answer.text, remedy="")
        return read_power_facts(app.reader, name)

    app.machines.add_nodes(hosts)
    facts_by_host = {}
    unreachable = {}
    for outcome in attempt_all([host.name for host in hosts], ask):
        if outcome.value:
            facts_by_host[outcome.item] = outcome.value
        elif isinstance(outcome.error, HostUnreachable):
            unreachable[outcome.item] = str(outcome.error)
        elif outcome.error:
            raise outcome.error
    return facts_by_host, unreachable


def _newest_record(app: Connection, facts_by_host: Mapping[str, HostPowerFacts]) -> StopRecord | None:
    """Return the record of the latest stop. Refuse a host whose record is from a different cluster."""
    records = {name: each.record for name, each in facts_by_host.items() if each.record}
    context_ca = app.session.ca_sha256
    for name, record in records.items():
        if context_ca and record.ca_sha256 not in ("", context_ca):
            raise Refused(
                f"{name} belongs to a different cluster: its CA is not the CA of this context",
                remedy="check --via, --kubeconfig and --context",
            )
    return max(records.values(), key=lambda record: record.at, default=None)


def _check_skipped_hosts(skipped: Sequence[str], known: Sequence[str]) -> None:
    """Refuse unknown names. Allow any address or DNS name, which may belong to a host that is not a node."""
    if unknown := [name for name in skipped if name not in known and not _looks_like_address(name)]:
        raise BadUsage(
            f"invalid --skip-node: host {names(unknown)} not found", remedy=f"the hosts are {names(known, 20)}"
        )


def _looks_like_address(name: str) -> bool:
    return "." in name or ":" in name


def _not_ready_to_start(facts_by_host: Mapping[str, HostPowerFacts], record: StopRecord | None) -> dict[str, str]:
    """Return the reachable hosts on which nothing may start yet, with the reason."""
    problems = {name: f"{name} is about to power off" for name, each in facts_by_host.items() if each.powers_off}
    for name, each in facts_by_host.items():
        if record and each.clock < record.at - MAX_CLOCK_SKEW_S:  # certificates would not be valid yet
            problems[name] = f"the clock on {name} shows {utc(each.clock)}, which is before the stop; correct it"
    return problems


def _waiting_text(problems: Mapping[str, str], unreachable: Mapping[str, str]) -> str:
    reasons = [f"power on {names(sorted(unreachable))}"] if unreachable else []
    reasons += [text for name, text in problems.items() if name not in unreachable]
    return "; ".join(reasons[:3])


def _unavailable_error(problems: Mapping[str, str], *, all_unavailable: bool) -> HostUnreachable:
    message = "\n".join(problems[name] for name in sorted(problems))
    if all_unavailable:
        return HostUnreachable(message, remedy=f"power on the hosts, then: {start_command()}")
    flags = [f"--skip-node {name}" for name in sorted(problems)]
    return HostUnreachable(message, remedy="fix that, or continue without these hosts", with_flags=flags)


def _read_host_services(topology: Topology, skipped: Sequence[str]) -> tuple[ClusterHost, ...]:
    """Ask the hosts what they run. This also finds API server and etcd hosts that are not nodes."""
    services = topology.services()
    # A host that is not a node may be listed by its SSH destination instead of its name.
    skipped_destinations = {destination_of(host) for host in topology.other_hosts if host.name in skipped}
    for name, (why, remedy) in services.unreached.items():
        if name not in skipped and name not in skipped_destinations:
            raise HostUnreachable(
                why, remedy=f"{remedy}\nor continue without this host", with_flags=[f"--skip-node {name}"]
            )
    hosts = [
        ClusterHost.of(services.nodes_by_host[name], host_services)
        for name, host_services in sorted(services.hosts.items())
    ]
    return tuple(host for host in hosts if host.name not in skipped)

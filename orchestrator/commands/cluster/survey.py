"""Find the hosts of a cluster and the record of its stop, with or without the API.

The record lists all hosts, so it replaces the API while that is down. A host's "notes" are its copy of the record, its
clock and its certificates' expiry dates.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.topology import Topology, check_named, discover
from orchestrator.commands.cluster.api_steps import start_command
from orchestrator.commands.cluster.checks import check_not_managed
from orchestrator.commands.cluster.facts import ClusterHost, HostNotes, StopRecord
from orchestrator.commands.cluster.host_steps import read_notes
from orchestrator.engine.events import Event
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiError, ApiForbidden, BadUsage, HostUnreachable, Refused
from orchestrator.kube.model import Node
from orchestrator.output.bodies import utc
from orchestrator.text import names
from orchestrator.transport.locate import destination_of

#: The time between two attempts to reach hosts that are off.
PAUSE_S = 2.0
#: A clock may be corrected by this much while its host is off.
MAX_CLOCK_SKEW_S = 60.0


@dataclass(frozen=True, slots=True)
class PowerSurvey:
    """The hosts of a cluster. All of them are reachable."""

    nodes: tuple[Node, ...]  # from the API; empty if it is down
    api_error: ApiError | None  # why the API is unreachable
    hosts: tuple[ClusterHost, ...]  # without the skipped ones
    notes: Mapping[str, HostNotes]
    record: StopRecord | None


def survey_hosts(app: Connection, via: str, skipped: Sequence[str], wait_s: float | None) -> PowerSurvey:
    """Query all hosts except `skipped`, and wait up to `wait_s` for those that are off."""
    cluster = _discover_topology(app, via)
    api_error = cluster.api_error
    nodes = cluster.nodes if cluster.api_answers else ()
    notes = _wait_for_hosts(app, _hosts_to_ask(cluster, skipped), skipped, wait_s, api_is_down=bool(api_error))
    record = _newest_record(app, notes)
    if api_error and record:
        hosts = tuple(host for host in record.hosts if host.name not in skipped)
    elif api_error and via:
        raise Refused(
            f"{via} has no record of a stop, and the API is unreachable: {api_error}",
            remedy="pass a control plane node of this cluster with --via; after a power outage, wait for the API",
        )
    else:
        hosts = _read_host_services(cluster, skipped)
        notes |= {host.name: read_notes(app.reader, host.name) for host in hosts if host.name not in notes}
    if not any(host.has(API_SERVER) for host in hosts):
        raise Refused(
            f"none of these hosts has an API server: {names([host.name for host in hosts]) or 'all are skipped'}",
            remedy="skip fewer hosts, or list hosts that are not nodes in services.hosts; "
            f"see `{suggest.orchestrator('help settings')}`",
        )
    return PowerSurvey(nodes, api_error, hosts, notes, _newest_record(app, notes))


def _hosts_to_ask(cluster: Topology, skipped: Sequence[str]) -> Mapping[str, Node]:
    """Return the host of --via, or else all discovered hosts. Refuse an unknown --skip-node."""
    discovered = cluster.hosts
    if via_hosts := cluster.via_hosts:  # the other hosts are not known yet, so `skipped` cannot be checked
        return {host.name: host for host in via_hosts}
    api_error = cluster.api_error
    if api_error and not discovered:
        api_error.remedy += "\nif the cluster is stopped, pass one of its control plane nodes with --via [USER@]HOST"
        raise api_error
    _check_skipped_hosts(skipped, [*discovered])
    return discovered


def _wait_for_hosts(
    app: Connection, hosts: Mapping[str, Node], skipped: Sequence[str], wait_s: float | None, *, api_is_down: bool
) -> dict[str, HostNotes]:
    """Return the notes of all hosts. If the API is down, switch to the hosts in the first record that is found."""
    deadline = app.clock.now() + (math.inf if wait_s is None else wait_s)
    host_list_is_final = not api_is_down
    notes: dict[str, HostNotes] = {}
    while True:
        pending = [host for name, host in hosts.items() if name not in skipped and host.name not in notes]
        new_notes, unreachable = _ask_hosts(app, pending)
        notes |= new_notes
        record = _newest_record(app, notes)
        if record and not host_list_is_final:
            recorded_hosts = {host.name: host.as_node for host in record.hosts}
            _check_skipped_hosts(skipped, known=list({**hosts, **recorded_hosts}))
            hosts = recorded_hosts
            host_list_is_final = True
            notes = {name: notes[name] for name in hosts if name in notes}
            continue
        problems = unreachable | _not_ready_to_start(notes, record)
        if not problems:
            return notes
        if app.clock.now() >= deadline:
            usable_hosts = notes.keys() - problems.keys()
            raise _unavailable_error(problems, all_hosts=not usable_hosts)
        app.sink.emit(Event("status.waiting", {"why": _waiting_text(problems, unreachable)}))
        app.clock.sleep(PAUSE_S)
        notes = {name: each for name, each in notes.items() if name not in problems}  # ask problem hosts again


def _discover_topology(app: Connection, via: str) -> Topology:
    """Find the hosts, without waiting for the API of a stopped cluster."""
    check_named([via] if via else [])
    _ = app.reader  # raises without a kubeconfig, which is needed even with --via to identify the cluster
    cluster = discover(app, [via] if via else [], retry=False)
    if isinstance(cluster.api_error, ApiForbidden):
        raise cluster.api_error
    if cluster.api_error:
        # Requests give up early on a server that has never answered. This one is expected back, so lift that limit.
        app.session.expects_api = True
    else:
        check_not_managed(cluster.nodes)
    return cluster


def _ask_hosts(app: Connection, hosts: Sequence[Node]) -> tuple[dict[str, HostNotes], dict[str, str]]:
    """Return the notes of the hosts that respond, and the errors of those that are unreachable."""

    def ask(name: str) -> HostNotes:
        if not (answer := app.reader.ask_whether_up(name)).alive:  # a query would try for half a minute
            raise HostUnreachable(answer.text, remedy="")
        return read_notes(app.reader, name)

    app.machines.add_nodes(hosts)
    notes = {}
    unreachable = {}
    for outcome in attempt_all([host.name for host in hosts], ask):
        if outcome.value:
            notes[outcome.item] = outcome.value
        elif isinstance(outcome.error, HostUnreachable):
            unreachable[outcome.item] = str(outcome.error)
        elif outcome.error:
            raise outcome.error
    return notes, unreachable


def _newest_record(app: Connection, notes: Mapping[str, HostNotes]) -> StopRecord | None:
    """Return the record of the latest stop. Refuse a host whose record is from a different cluster."""
    records = {name: each.record for name, each in notes.items() if each.record}
    context_ca = app.session.ca_sha256
    for name, record in records.items():
        if context_ca and record.ca_sha256 not in ("", context_ca):
            raise Refused(
                f"{name} belongs to a different cluster: its CA is not the CA of this context",
                remedy="check --via, --kubeconfig and --context",
            )
    return max(records.values(), key=lambda record: record.at, default=None)


def _check_skipped_hosts(skipped: Sequence[str], known: Sequence[str]) -> None:
    """Refuse unknown hosts. A host that is not a node may be known only by its address or DNS name."""
    if unknown := [name for name in skipped if name not in known and "." not in name and ":" not in name]:
        raise BadUsage(
            f"invalid --skip-node: host {names(unknown)} not found", remedy=f"the hosts are {names(known, 20)}"
        )


def _not_ready_to_start(notes: Mapping[str, HostNotes], record: StopRecord | None) -> dict[str, str]:
    """Return the reachable hosts on which nothing may start yet, with the reason."""
    problems = {name: f"{name} is about to power off" for name, each in notes.items() if each.powers_off}
    for name, each in notes.items():
        if record and each.clock < record.at - MAX_CLOCK_SKEW_S:  # certificates would not be valid yet
            problems[name] = f"the clock on {name} shows {utc(each.clock)}, which is before the stop; correct it"
    return problems


def _waiting_text(problems: Mapping[str, str], unreachable: Mapping[str, str]) -> str:
    reasons = [f"power on {names(sorted(unreachable))}"] if unreachable else []
    reasons += [text for name, text in problems.items() if name not in unreachable]
    return "; ".join(reasons[:3])


def _unavailable_error(problems: Mapping[str, str], *, all_hosts: bool) -> HostUnreachable:
    message = "\n".join(problems[name] for name in sorted(problems))
    if all_hosts:
        return HostUnreachable(message, remedy=f"power on the hosts, then: {start_command()}")
    flags = [f"--skip-node {name}" for name in sorted(problems)]
    return HostUnreachable(message, remedy="fix that, or continue without these hosts", with_flags=flags)


def _read_host_services(cluster: Topology, skipped: Sequence[str]) -> tuple[ClusterHost, ...]:
    """Ask the hosts what they run. This also finds API server and etcd hosts that are not nodes."""
    services = cluster.services()
    # A host that is not a node may be listed by its SSH destination instead of its name.
    left_out = {*skipped, *(destination_of(host) for host in cluster.other_hosts if host.name in skipped)}
    for name, (why, remedy) in services.unreached.items():
        if name not in left_out:
            raise HostUnreachable(
                why, remedy=f"{remedy}\nor continue without this host", with_flags=[f"--skip-node {name}"]
            )
    hosts = (ClusterHost.of(services.nodes_by_host[name], host) for name, host in sorted(services.hosts.items()))
    return tuple(host for host in hosts if host.name not in skipped)

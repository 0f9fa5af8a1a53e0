"""Check SSH access to hosts, and trust their keys: `hosts check` and `hosts trust`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster.connection import Connection
from orchestrator.engine.host import HostCheck, HostKeyStatus, check_result
from orchestrator.engine.parallel import attempt_all, merge_errors
from orchestrator.errors import ApiError, BadUsage, HostError, HostUnreachable
from orchestrator.kube.model import Node
from orchestrator.maintenance.nodes.updates.readiness import READINESS, host_findings
from orchestrator.maintenance.preflight import Finding
from orchestrator.messages.text import bare_node_name
from orchestrator.shell import invocation
from orchestrator.transport import known_hosts
from orchestrator.transport.commands import Sudo
from orchestrator.transport.config import SshConfig
from orchestrator.transport.known_hosts import HostKey
from orchestrator.transport.locate import (
    LocalLocation,
    Location,
    SshLocation,
    format_destination,
    locate,
    locate_by_ssh,
    parse_destination,
)
from orchestrator.transport.pool import HostPool
from orchestrator.transport.secrets import Secrets

#: The timeout of one command on a host.
CHECK_TIMEOUT_S = 20.0
_PRINT_USER_AND_SYSTEMD = "id -un; if [ -d /run/systemd/system ]; then echo yes; else echo no; fi"


@dataclass(frozen=True, slots=True)
class LocatedHosts:
    """Where hosts are reached."""

    locations: tuple[Location, ...]
    api_problem: str  # why they had to be located without the cluster


def locate_hosts(app: Connection, names: Sequence[str], *, for_keys: bool = False) -> LocatedHosts:
    """Locate hosts: by default all nodes, else nodes by name, or other hosts in `~/.ssh/config`.

    With `for_keys`, this machine is located like any other node, because its host key is needed.
    """
    api_problem = ""
    wanted = tuple(dict.fromkeys(bare_node_name(n) for n in names))
    try:
        nodes = {n.name: n for n in app.read_client.nodes()}
    except (ApiError, BadUsage) as err:
        if not wanted:
            raise
        api_problem = f"cannot get node addresses from the cluster; using the given names and ~/.ssh/config: {err}"
        nodes = {}

    def locate_host(name: str) -> Location:
        if name not in nodes:
            return parse_destination(name) or SshLocation(name, address="")
        if not for_keys:
            return app.location_of(nodes[name])  # as in a run, which needs no SSH for this machine
        if app.settings.ssh:
            return locate_by_ssh(nodes[name])
        return locate(nodes[name])  # SSH too, unless the node is a container of kind or minikube

    return LocatedHosts(tuple(locate_host(name) for name in wanted or nodes), api_problem)


def open_pool(app: Connection, secrets: Secrets, retry_timeout_s: float) -> HostPool:
    """Return a connection pool with the user's SSH settings."""
    return HostPool(SshConfig(), secrets, app.clock, retry_timeout_s=retry_timeout_s, recognize=app.recognize)


# ---- check ----------------------------------------------------------------------------------------------------


def check(pool: HostPool, locations: Sequence[Location], *, at_once: int) -> tuple[HostCheck, ...]:
    """Check each host, and return the results in the order of `locations`."""
    outcomes = attempt_all(locations, lambda location: _check_host(pool, location), at_once=at_once)
    first_error = outcomes[0].error if outcomes else None
    if isinstance(first_error, BadUsage) and all(str(outcome.error) == str(first_error) for outcome in outcomes):
        raise first_error  # the SSH settings cannot be read at all
    results = []
    for outcome in outcomes:
        if outcome.value:
            results.append(outcome.value)
        elif outcome.error:
            via = _via(pool, outcome.item)
            results.append(HostCheck(_name(outcome.item), via, error=str(outcome.error), remedy=outcome.error.remedy))
    return tuple(results)


def _via(pool: HostPool, location: Location) -> str:
    """Return how a host is reached. If its SSH settings cannot be read, return the node's address."""
    try:
        return pool.host(location).transport.description
    except BadUsage:
        return str(location)


def _check_host(pool: HostPool, location: Location) -> HostCheck:
    host = pool.host(location)
    answer = check_result(
        host, host.run(invocation(_PRINT_USER_AND_SYSTEMD), timeout_s=CHECK_TIMEOUT_S, sudo=False, repeatable=True)
    )
    user, systemd = answer.text.split()[-2:]  # a login shell may have printed something before
    latency_s = host.run(["true"], timeout_s=CHECK_TIMEOUT_S, sudo=False, repeatable=True).took_s
    result = HostCheck(
        _name(location), host.transport.description, user=user, systemd=systemd == "yes", latency_s=latency_s
    )
    try:
        sudo = host.sudo()
    except HostError as err:
        return replace(result, error=str(err), remedy=err.remedy)
    return replace(result, root="is root" if sudo is Sudo.NONE else f"sudo {sudo.value}")


def find_reboot_problems(pool: HostPool, locations: Sequence[Location], nodes: Sequence[Node]) -> tuple[Finding, ...]:
    """Find what a reboot would break on these nodes. Unreachable hosts are skipped."""
    known = {node.name: node for node in nodes}
    argv = invocation(READINESS.script)
    outcomes = attempt_all(
        [location for location in locations if _name(location) in known],
        lambda location: pool.host(location).run(argv, timeout_s=READINESS.timeout_s, repeatable=True).text,
    )
    findings: list[Finding] = []
    for outcome in outcomes:
        if outcome.value is not None:
            findings += host_findings(known[_name(outcome.item)], outcome.value, reboots=True)
    return tuple(findings)


def _name(location: Location) -> str:
    match location:
        case SshLocation():
            return format_destination(location.alias, location.port)
        case LocalLocation():
            return location.node
    return location.container


# ---- trust ----------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class OfferedKeys:
    """The keys that a host presents, and how each compares with known_hosts."""

    location: SshLocation
    keys: tuple[HostKey, ...]
    statuses: tuple[HostKeyStatus, ...]


def read_keys(
    pool: HostPool, locations: Sequence[Location], *, replacing: bool
) -> tuple[tuple[OfferedKeys, ...], HostError | None]:
    """Read the keys of each host, and compare them with known_hosts. Change nothing.

    Return the keys of the reachable hosts, and one error for the unreachable ones, or None. Raise any other error,
    such as for a revoked key, or a changed one without `replacing`. Also raise if no host is reachable.
    """
    outcomes = attempt_all(locations, lambda location: _read_host_keys(pool, location, replacing=replacing))
    offered = tuple(outcome.value for outcome in outcomes if outcome.value)
    errors = [outcome.error for outcome in outcomes if outcome.error]
    unreachable = [error for error in errors if isinstance(error, HostUnreachable)]
    other_errors = [error for error in errors if not isinstance(error, HostUnreachable)]
    if not errors:
        return offered, None
    if other_errors or not offered:
        raise merge_errors([*other_errors, *unreachable])  # the first one provides the message and the exit code
    return offered, merge_errors(unreachable)


def _read_host_keys(pool: HostPool, location: Location, *, replacing: bool) -> OfferedKeys:
    if not isinstance(location, SshLocation):
        raise BadUsage(
            f"{_name(location)} is reached with `{location}`, so it has no host key to trust",
            remedy="leave it out, or pass --ssh",
        )
    route = pool.route(location)
    hop = route[-1]  # the host itself, after any jump hosts
    offered = pool.connections.keys(route)
    for key in offered:
        known_hosts.check_not_revoked(hop.revoked_keys, hop.alias, key)
    states = known_hosts.key_states(
        known_hosts.load(hop.known_files), hop.destination, hop.known_hosts_name, offered, replace=replacing
    )
    if any(state != "known" for state in states.values()):
        known_hosts.check_writable(hop.alias, hop.file_for_new_keys)
    file = str(hop.file_for_new_keys or "")
    statuses = (
        HostKeyStatus(hop.alias, hop.known_hosts_name, key.kind, key.fingerprint, states[key], file) for key in offered
    )
    return OfferedKeys(location, offered, tuple(statuses))


def trust(pool: HostPool, offered: OfferedKeys, *, replacing: bool) -> None:
    """Add the keys of a host to the first of its known_hosts files.

    It is an error if a line that lists several hosts conflicts with the new keys.
    """
    hop = pool.route(offered.location)[-1]
    path = known_hosts.check_writable(hop.alias, hop.file_for_new_keys)
    known_hosts.trust(path, hop.known_hosts_name, offered.keys, replace=replacing, hash_names=hop.hash_names)

"""Check SSH access to hosts, and trust their keys: `hosts check` and `hosts trust`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.engine.host import HostCheck, HostKeyStatus, check_result
from orchestrator.engine.parallel import attempt_all, merge_errors
from orchestrator.errors import ApiError, BadUsage, HostError, HostUnreachable
from orchestrator.kube.model import Node
from orchestrator.maintenance.findings import Finding
from orchestrator.maintenance.host_updates.readiness import READINESS, host_findings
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
_WHO_AND_WHAT = "id -un; if [ -d /run/systemd/system ]; then echo yes; else echo no; fi"


def places(
    app: Connection, names: Sequence[str], *, say: Callable[[str], None], for_keys: bool = False
) -> tuple[Location, ...]:
    """Locate hosts: by default all nodes, else nodes by name, or other hosts in `~/.ssh/config`.

    `say` reports that hosts had to be located without the cluster. With `for_keys`, even this machine is reached over
    SSH, because its host key is needed.
    """
    wanted = tuple(dict.fromkeys(n.removeprefix("node/").removeprefix("nodes/") for n in names))
    try:
        nodes = {n.name: n for n in app.read_only.nodes()}
    except (ApiError, BadUsage) as err:
        if not wanted:
            raise
        say(f"cannot get node addresses from the cluster; using the given names and ~/.ssh/config: {err}")
        nodes = {}
    at = (locate_by_ssh if app.settings.ssh else locate) if for_keys else app.location_of
    return tuple(at(nodes[n]) if n in nodes else parse_destination(n) or SshLocation(n, "") for n in wanted or nodes)


def pool(app: Connection, secrets: Secrets, retry_timeout_s: float) -> HostPool:
    """Return a connection pool with the user's SSH settings."""
    return HostPool(SshConfig(), secrets, app.clock, retry_timeout_s=retry_timeout_s, recognize=app.recognize)


# ---- check ----------------------------------------------------------------------------------------------------


def check(hosts: HostPool, where: Sequence[Location], *, at_once: int) -> tuple[HostCheck, ...]:
    """Check each host, and return the results in the order of `where`."""
    outcomes = attempt_all(where, lambda one: _reached(hosts, one), at_once=at_once)
    error = outcomes[0].error if outcomes else None
    if isinstance(error, BadUsage) and {str(o.error) for o in outcomes} == {str(error)}:
        raise error  # the SSH settings cannot be read at all
    return tuple(
        o.value
        or HostCheck(_name(o.item), _via(hosts, o.item), error=str(o.error), remedy=o.error.remedy if o.error else "")
        for o in outcomes
    )


def _via(hosts: HostPool, where: Location) -> str:
    """Return how a host is reached. If its SSH settings cannot be read, return the node's address."""
    try:
        return hosts.host(where).transport.place
    except BadUsage:
        return str(where)


def _reached(hosts: HostPool, where: Location) -> HostCheck:
    host = hosts.host(where)
    answer = check_result(
        host, host.run(invocation(_WHO_AND_WHAT), timeout_s=CHECK_TIMEOUT_S, sudo=False, repeatable=True)
    )
    user, systemd = answer.text.split()[-2:]  # a login shell may have printed something before
    latency_s = host.run(["true"], timeout_s=CHECK_TIMEOUT_S, sudo=False, repeatable=True).took_s
    result = HostCheck(_name(where), host.transport.place, user, "", systemd == "yes", latency_s)
    try:
        how = host.sudo()
    except HostError as err:
        return replace(result, error=str(err), remedy=err.remedy)
    return replace(result, root="is root" if how is Sudo.NONE else f"sudo {how.value}")


def readiness(hosts: HostPool, where: Sequence[Location], nodes: Sequence[Node]) -> tuple[Finding, ...]:
    """Find what a reboot would break on these nodes. Unreachable hosts are skipped."""
    known = {node.name: node for node in nodes}
    ask = invocation(READINESS.script)
    outcomes = attempt_all(
        [one for one in where if _name(one) in known],
        lambda one: hosts.host(one).run(ask, timeout_s=READINESS.timeout_s, repeatable=True).text,
    )
    return tuple(
        finding
        for each in outcomes
        for finding in host_findings(known[_name(each.item)], each.value or "", reboots=True)
    )


def _name(where: Location) -> str:
    match where:
        case SshLocation():
            return format_destination(where.alias, where.port)
        case LocalLocation():
            return where.node
    return where.container


# ---- trust ----------------------------------------------------------------------------------------------------


def keys(
    hosts: HostPool, where: Sequence[Location], *, replacing: bool
) -> tuple[tuple[tuple[Location, tuple[HostKey, ...], tuple[HostKeyStatus, ...]], ...], HostError | None]:
    """Read the keys of each host, and compare them with known_hosts. Change nothing.

    Return the keys of the reachable hosts, and one error for the unreachable ones, or None. A revoked key is always an
    error, and so is a changed key without `replacing`.
    """
    outcomes = attempt_all(where, lambda one: _shown(hosts, one, replacing=replacing))
    shown = tuple((o.item, *o.value) for o in outcomes if o.value)
    errors = sorted((o.error for o in outcomes if o.error), key=lambda e: isinstance(e, HostUnreachable))
    error = merge_errors(errors) if errors else None
    if error is None or (shown and isinstance(error, HostUnreachable)):
        return shown, error
    raise error


def _shown(
    hosts: HostPool, where: Location, *, replacing: bool
) -> tuple[tuple[HostKey, ...], tuple[HostKeyStatus, ...]]:
    if not isinstance(where, SshLocation):
        raise BadUsage(
            f"{_name(where)} is reached with `{where}`, so it has no host key to trust",
            remedy="leave it out, or pass --ssh",
        )
    route = hosts.route(where)
    hop = route[-1]
    shown = hosts.connections.keys(route)
    for key in shown:
        known_hosts.check_not_revoked(hop.revoked_keys, hop.alias, key)
    states = known_hosts.key_states(
        known_hosts.load(hop.known_files), hop.destination, hop.key_name, shown, replace=replacing
    )
    if any(state != "known" for state in states.values()):
        known_hosts.check_writable(hop.alias, hop.new_keys)
    file = str(hop.new_keys or "")
    return shown, tuple(HostKeyStatus(hop.alias, hop.key_name, k.kind, k.fingerprint, states[k], file) for k in shown)


def trust(hosts: HostPool, where: Location, shown: Sequence[HostKey], *, replacing: bool) -> None:
    """Add the keys of a host to the first of its known_hosts files.

    It is an error if a line that lists several hosts conflicts with the new keys.
    """
    assert isinstance(where, SshLocation)  # noqa: S101  others have no keys, and were refused
    hop = hosts.route(where)[-1]
    path = known_hosts.check_writable(hop.alias, hop.new_keys)
    known_hosts.trust(path, hop.key_name, shown, replace=replacing, hash_names=hop.hash_names)

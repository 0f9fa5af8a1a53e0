"""The results of `hosts check` and `hosts trust`, for people and as documents."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.commands.hosts import schema
from orchestrator.engine.host import HostCheck, HostKeyStatus
from orchestrator.output.bodies import build
from orchestrator.output.run_result import UpgradeFinding
from orchestrator.output.text import columns, count, wrap_to_terminal


def checked(hosts: Sequence[HostCheck], *, wide: bool = False) -> str:
    """Return a table of the hosts, followed by their errors."""
    if not hosts:
        return "there are no hosts"
    header = ("HOST", "VIA", "USER", "ROOT", "LATENCY", "SYSTEMD", "STATUS")
    lines = columns(header, map(_row, hosts), optional=("SYSTEMD", "LATENCY", "ROOT", "USER", "VIA"), wide=wide)
    failed = [host for host in hosts if host.error]
    for host in failed:
        lines += ["", *wrap_to_terminal(f"  {host.error}", 4)]
        lines += [line for part in host.remedy.splitlines() for line in wrap_to_terminal(f"    hint: {part}", 6)]
    return "\n".join([*lines, "", f"{count(len(hosts), 'host')}: {len(hosts) - len(failed)} ok, {len(failed)} failed"])


def _row(host: HostCheck) -> tuple[str, ...]:
    if host.latency_s is None:  # no command could run there
        return (host.name, host.via, host.user or "-", "-", "-", "-", "UNREACHABLE")
    latency = f"{host.latency_s * 1000:.0f} ms"
    systemd = "yes" if host.systemd else "no"
    return (host.name, host.via, host.user, host.root or "-", latency, systemd, "NO ROOT" if host.error else "ok")


def host_list(hosts: Sequence[HostCheck], findings: list[UpgradeFinding]) -> schema.HostList:
    """Return the document of `hosts check`."""
    shapes = [
        build(
            schema.HostShape,
            host,
            reached=host.latency_s is not None,
            user=host.user or None,
            root=host.root or None,
            systemd=None if host.latency_s is None else host.systemd,
            latency_s=None if host.latency_s is None else round(host.latency_s, 4),
        )
        for host in hosts
    ]
    return build(schema.HostList, hosts=shapes, findings=findings)


def keys(statuses: Sequence[HostKeyStatus]) -> str:
    """List the keys with their fingerprints, by host."""
    lines = []
    for host in dict.fromkeys(key.host for key in statuses):
        host_keys = [key for key in statuses if key.host == host]
        alias = "" if host_keys[0].name == host else f" ({host_keys[0].name} in known_hosts)"
        lines.append(f"{host}{alias}:")
        lines += [f"  {key.state:<8}{key.kind:<20} {key.fingerprint}" for key in host_keys]
    return "\n".join(lines)


def key_list(statuses: Sequence[HostKeyStatus]) -> schema.HostKeyList:
    """Return the document of `hosts trust`."""
    return build(schema.HostKeyList, keys=[build(schema.HostKeyShape, key, type=key.kind) for key in statuses])

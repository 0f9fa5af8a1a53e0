"""The checks that follow each stage. They look at the simulated cluster, and use none of the program's health code."""

import re
from dataclasses import dataclass, replace

from orchestrator.commands.cluster.facts import RECORD_FILE
from tests.fakes.site_machines import LEFT
from tests.fakes.site_outcome import shortcomings


@dataclass(frozen=True)
class Expected:
    """What the stages so far must have made of the cluster."""

    version: str
    nodes: frozenset[str]
    cordoned: tuple[str, ...] = ()
    stopped: bool = False
    writes: tuple[int, ...] = ()  # the revisions of the acknowledged writes that no restore has discarded
    revision: int = 0  # the highest that a client has seen


def write_to_etcd(site, expected):
    """Write to kubeadm's ConfigMap, the object that simulated snapshots restore. Return the new expectation."""
    site.revision += 1
    site.stored += f"# write {site.revision}\n"
    return replace(expected, writes=(*expected.writes, site.revision), revision=site.revision)


def problems(site, expected):
    """Return everything that differs from the expectation."""
    if expected.stopped:
        site.pass_time(120)
        return list(site.rules.broken)
    found = shortcomings(site, expected.version, cordoned=expected.cordoned)
    found += [*_of_nodes(site, expected), *_of_data(site, expected), *site.pki.broken_links()]
    return found + [f"{name}: {text}" for name, host in site.machines.items() for text in _of_host(host)]


def _of_nodes(site, expected):
    if site.nodes.keys() != expected.nodes:
        yield f"the nodes are {sorted(site.nodes)}, not {sorted(expected.nodes)}"
    for node in site.nodes.values():
        if not node.ready or node.taints:
            yield f"{node.name}: {node.ready_reason}, taints: {node.taints}"
    yield from (f"{name} is not a node, and was not reset" for name, h in site.spares.items() if not h.joining.clean)


def _of_data(site, expected):
    writes = tuple(int(number) for number in re.findall(r"# write (\d+)", site.stored))
    if writes != expected.writes:
        yield f"etcd has the writes {writes}, not {expected.writes}"
    if site.revision < expected.revision:
        yield f"etcd's revision fell from {expected.revision} to {site.revision}"
    if len({host.etcd.live and host.etcd.live.token for host in site.planes()}) != 1:
        yield "etcd's members have different data"
    if site.alarms:
        yield f"etcd's alarms: {site.alarms}"


def _of_host(host):
    if host.plane and not host.serves():
        yield "its API server does not respond"
    leftovers = {
        "moved manifests": host.etcd.aside,
        "held units": host.units.holds,
        "staged data": host.etcd.staged,
        "certificates that await a restart": host.pki.pending,
        "output of commands": sorted(host.left),
        "files": [path for path in host.files if path.startswith(LEFT) or path == RECORD_FILE],
    }
    yield from (f"{what}: {found}" for what, found in leftovers.items() if found)

"""Find the machine that replaces each old worker."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.errors import Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.node_membership.add.command import AddOptions, read_workers, with_files
from orchestrator.maintenance.node_membership.add.joinable import find_source_node
from orchestrator.maintenance.node_membership.add.plan import WORKER, AddRequest, NewMachine
from orchestrator.maintenance.node_membership.replace.labels import labels_of, taints_of
from orchestrator.maintenance.node_membership.replace.plan import Replacement
from orchestrator.maintenance.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.packages.steps import host_facts
from orchestrator.maintenance.rolling.provisioning import Machines, new_names
from orchestrator.transport.locate import network_address


def find_machines(
    app: Connection,
    old: Sequence[Node],
    machines: Machines,
    suffix: str,
    request: AddRequest,
    *,
    plan: str,
    nodes: Sequence[Node],
    files: ReleaseFiles | None = None,
) -> tuple[Replacement, ...]:
    """Return the new machine for each old worker. Check that prepared hosts can become nodes.

    The names of created machines end with `suffix`. `request` applies to all new workers. With `files`, they get
    binaries instead of packages; a created machine gets those for the old machine's architecture.
    """
    names = new_names([node.name for node in old], machines, suffix)
    # `shown` is the value of --files, or empty. The checks below only need to know whether there is one.
    file_locations = (files.shown,) if files and files.shown else ()
    if machines.create:  # the user's command that creates a machine; without one, the hosts already exist
        if taken := sorted(set(names) & {node.name for node in nodes}):
            replaced = old[names.index(taken[0])].name
            raise Refused(
                f"{taken[0]} is already a node: an earlier run created it to replace {replaced}",
                remedy=suggest.orchestrator("node remove", replaced),
            )
        if old:  # refuse now, before any machine is created
            find_source_node(app.reader, nodes)
        new = []
        for node, name in zip(old, names, strict=True):
            architecture = host_facts(app.reader, node.name).architecture if file_locations else ""
            # The address is unknown until the machine is created.
            new.append(NewMachine(name=name, address="", role=WORKER, host=name, architecture=architecture))
    else:
        options = AddOptions(names, WORKER, accept=request.accept, files=file_locations)
        new = read_workers(app, options, plan, nodes, request.version) if names else []
    return tuple(
        Replacement(
            old=node.name,
            new=with_files(machine, files, request.version) if files else machine,
            labels=tuple(f"{key}={value}" for key, value in labels_of(node).items()),
            taints=tuple(map(str, taints_of(node))),
            address=network_address(node),
            provider=node.provider_id,
        )
        for node, machine in zip(old, new, strict=True)
    )

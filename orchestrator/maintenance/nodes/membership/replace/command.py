"""Find the machine that replaces each old worker.

The `replace` strategy joins new workers and removes the old ones, instead of updating them in place. The user either
lists existing hosts, or passes a command (`--create-machine`) that creates each machine during the run.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from orchestrator.cluster.connection import Connection
from orchestrator.errors import Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.maintenance.nodes.membership.add.command import AddOptions, read_workers, with_files
from orchestrator.maintenance.nodes.membership.add.joinable import find_source_node
from orchestrator.maintenance.nodes.membership.add.plan import WORKER, AddRequest, NewMachine
from orchestrator.maintenance.nodes.membership.replace.labels import labels_of, taints_of
from orchestrator.maintenance.nodes.membership.replace.plan import Replacement
from orchestrator.maintenance.rolling.provisioning import Machines, new_names
from orchestrator.messages import suggest
from orchestrator.transport.locate import network_address


def find_machines(
    app: Connection,
    old_nodes: Sequence[Node],
    provisioning: Machines,
    suffix: str,
    request: AddRequest,
    *,
    plan_name: str,
    nodes: Sequence[Node],  # of the whole cluster
    files: ReleaseFiles | None = None,
) -> tuple[Replacement, ...]:
    """Return the new machine for each old worker. Check that prepared hosts can become nodes.

    The names of created machines end with `suffix`. `request` applies to all new workers. With `files`, they get
    binaries instead of packages; a created machine gets those for the old machine's architecture.
    """
    hosts = new_names([node.name for node in old_nodes], provisioning, suffix)
    file_locations = files.locations if files else ()
    if provisioning.create_command:  # the user's command will create the hosts under these names
        _refuse_before_creating(app, dict(zip(hosts, old_nodes, strict=True)), nodes)
        new_machines = [
            _machine_to_create(app, host, node, needs_architecture=bool(file_locations))
            for host, node in zip(hosts, old_nodes, strict=True)
        ]
    else:  # the hosts already exist, at these SSH destinations
        options = AddOptions(hosts=hosts, role=WORKER, accept=request.accept, files=file_locations)
        new_machines = read_workers(app, options, plan_name, nodes, request.version) if hosts else []
    return tuple(
        Replacement(
            old=node.name,
            new=with_files(machine, files, request.version) if files else machine,
            labels=tuple(f"{key}={value}" for key, value in labels_of(node).items()),
            taints=tuple(map(str, taints_of(node))),
            address=network_address(node),
            provider=node.provider_id,
        )
        for node, machine in zip(old_nodes, new_machines, strict=True)
    )


def _refuse_before_creating(app: Connection, old_by_new_name: Mapping[str, Node], nodes: Sequence[Node]) -> None:
    """Refuse now what would otherwise fail only after a machine has been created."""
    existing_names = {node.name for node in nodes}
    for name in sorted(old_by_new_name):
        if name in existing_names:
            replaced = old_by_new_name[name].name
            raise Refused(
                f"{name} is already a node: an earlier run created it to replace {replaced}",
                remedy=suggest.orchestrator("node remove", replaced),
            )
    if old_by_new_name:
        find_source_node(app.reader, nodes)  # raises if no node could join this cluster


def _machine_to_create(app: Connection, name: str, old: Node, *, needs_architecture: bool) -> NewMachine:
    architecture = host_facts(app.reader, old.name).architecture if needs_architecture else ""
    # The address is unknown until the machine is created.
    return NewMachine(name=name, address="", role=WORKER, host=name, architecture=architecture)

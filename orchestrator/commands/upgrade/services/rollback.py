"""Prepare the rollback of a host with systemd services, to the binaries that its upgrade kept."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from orchestrator.cluster.cached import reuse_ssh_settings
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_running_commands
from orchestrator.cluster.facts.services import API_SERVER, COMPONENTS, ETCD, ClusterServices
from orchestrator.cluster.inventory import runs_on
from orchestrator.cluster.topology import Topology, discover_offline
from orchestrator.commands.upgrade.facts import ServiceLayout
from orchestrator.commands.upgrade.selection import select_hosts
from orchestrator.commands.upgrade.services import facts
from orchestrator.commands.upgrade.services import plan as planner
from orchestrator.commands.upgrade.services.rollback_target import ServiceRollbackTarget, rollback_target
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.commands.upgrade.services.survey import read_layout, with_leaders
from orchestrator.engine import runs
from orchestrator.errors import ApiUnreachable, Locked, Refused
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.preflight import Finding, refusal
from orchestrator.messages import suggest

if TYPE_CHECKING:
    from orchestrator.cluster.connection import Connection
    from orchestrator.cluster.protocols import ClusterReader
    from orchestrator.engine.journal import Contents
    from orchestrator.engine.plan import Plan
    from orchestrator.kube.model import Node
    from orchestrator.kube.versions import Version
    from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
    from orchestrator.maintenance.rolling.plan import MaintenanceOptions


@dataclass(frozen=True, slots=True)
class ServiceRollback:
    """The rollback of one host's services, which loses no data."""

    to: Version
    plan: Plan
    api_address: ApiAddress | None  # the API's virtual IP, if control plane hosts hold one


def prepare(
    app: Connection, host: str, nodes: Sequence[Node] | None, options: MaintenanceOptions, say: Callable[[str], None]
) -> ServiceRollback | None:
    """Plan the rollback of the host's services. Return None if the caller has to roll back static pods instead.

    `nodes` is None if no API server responds.
    """
    reader = app.reader
    discovered = _discover_services(app, host, nodes)
    if discovered is None:
        return None
    # With kubeadm, no API server is a service, but etcd may still be one.
    is_kubeadm_cluster = not discovered.units_by_host(API_SERVER)
    if is_kubeadm_cluster and host not in discovered.units_by_host(ETCD):
        return None
    _require_reachable(discovered, host)
    layout, etcd = read_layout(reader, discovered, [host], (ETCD,) if is_kubeadm_cluster else COMPONENTS)
    # An upgrade changes the etcd service before the static pods. So if etcd is done, the static pods are what failed.
    has_static_pods = is_kubeadm_cluster and bool(discovered.hosts[host].is_node)
    if has_static_pods and _etcd_upgrade_is_complete(layout):
        return None

    _require_no_running_commands(reader, host)
    api_down = nodes is None
    if api_down:
        say("The API is down, so nothing is drained and cordons are left as they are.")
    else:
        layout = with_leaders(reader, layout)
    target = rollback_target(layout, host, etcd, nodes or ())
    if isinstance(target, Finding):
        why, remedy = refusal([target], "the rollback")
        raise Refused(why, remedy=remedy)
    if target.note:
        say(target.note)
    tools_to_roll_back = _tools_with_old_binary(reader, host, target)
    can_hand_over_ip = not api_down and len(layout.control_planes) > 1
    address = find_address(reader, layout.control_planes, app.session.server) if can_hand_over_ip else None
    options = replace(options, api_address=address)
    plan = planner.rollback(layout, target.services, target.to, tools_to_roll_back, options, api_down=api_down)
    return ServiceRollback(target.to, plan, api_address=address)


def _tools_with_old_binary(reader: ClusterReader, host: str, target: ServiceRollbackTarget) -> list[str]:
    """Return the paths of the clients, such as kubectl and etcdctl, whose old version the upgrade has kept."""
    paths = [path for instance in target.services for path in instance.tools.values()]
    tools = facts.parse_binaries(reader.ask(host, facts.READ_BINARIES, *paths))
    return [path for path, tool in tools.items() if target.to in tool.kept]


def _etcd_upgrade_is_complete(layout: ServiceLayout) -> bool:
    """Return whether all members are running, with the same version."""
    versions = {instance.service.running_version for instance in layout.of(ETCD)}
    return len(versions) == 1 and None not in versions


def _require_reachable(discovered: ClusterServices, host: str) -> None:
    if host in discovered.unreached:
        reason, remedy = discovered.unreached[host]
        raise Refused(f"{host} is unreachable: {reason}", remedy=remedy)
    select_hosts(tuple(discovered.hosts), [host])  # raises BadUsage if the host is unknown


def _require_no_running_commands(reader: ClusterReader, host: str) -> None:
    # Besides kubeadm's backups, this query lists the detached commands that runs have started on the host.
    if running := parse_running_commands(reader.ask(host, queries.KUBEADM_BACKUPS)):
        find = suggest.orchestrator("runs")
        resume = suggest.orchestrator("resume RUN")
        raise Refused(
            f"commands are still running on {host}: {', '.join(running)}",
            remedy=f"wait for them, or find their run with `{find}` and continue it with `{resume}`",
        )


def _discover_services(app: Connection, host: str, nodes: Sequence[Node] | None) -> ClusterServices | None:
    """Find the cluster's services; None if nothing suggests that this host has any to roll back."""
    last_upgrade = next((run for run in runs_on(app.session) if run.plan.kind == "upgrade"), None)
    service_steps = last_upgrade.plan.steps_of(SwitchService.Params) if last_upgrade else ()
    host_had_service_upgrade = any(step.node == host for step in service_steps)
    if nodes is not None:
        has_services = host_had_service_upgrade or not app.reader.kubeadm_configuration()
        return Topology(app, tuple(nodes)).services() if has_services else None
    # The API is down, so only the last upgrade's journal shows whether the host has services, and how to reach it.
    if last_upgrade is None or not host_had_service_upgrade:
        return None
    return _discover_without_api(app, last_upgrade)


def _discover_without_api(app: Connection, last_upgrade: Contents) -> ClusterServices:
    """Reach the hosts as the last upgrade did. The Lease is unreadable, so check this machine for an active run."""
    if busy := runs.active_run(app.session.server):
        raise Locked(f"{busy} is still running on this cluster", remedy="stop it with Ctrl-C, and try again")
    reuse_ssh_settings(app, last_upgrade)
    # Act as if the API had responded before, so that an API server that comes back gets its time to start.
    app.session.expects_api = True
    why_offline = ApiUnreachable("no API server responds", remedy="")
    return discover_offline(app, why_offline).services()

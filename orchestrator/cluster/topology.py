"""Find the hosts of a cluster, with or without its API. Every command finds its hosts here.

Without the API, the hosts are the ones that the user passes, and those from the first source that has a control plane
node: the saved node list, a snapshot's record, an earlier run on this machine, `services.hosts` in the settings.

`named` always means the hosts that the user passes with `--via`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from orchestrator.cluster import inventory
from orchestrator.cluster.cached import use_ssh_like
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.services import ClusterServices
from orchestrator.cluster.services import find_services
from orchestrator.errors import ApiError, BadUsage
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.transport.locate import node_at_destination, parse_destination

#: The sources of hosts, as messages name them.
API = "the API"
NAMED = "--via"
SAVED = inventory.SAVED
SETTINGS = "the settings"
EARLIER_RUN = "an earlier run"


@dataclass(frozen=True, slots=True)
class RecordedHosts:
    """The control plane hosts that a snapshot's record lists."""

    source: str  # for messages, such as `snapshot NAME`
    hosts: tuple[Node, ...]
    certain: bool = True  # the record is known to belong to this cluster


@dataclass(frozen=True, slots=True)
class Topology:
    """The hosts of one cluster. A host that is not a node is a `Node` with only a name and an SSH destination."""

    app: Connection = field(repr=False, compare=False)
    nodes: tuple[Node, ...]  # without the API, only their names, addresses and roles are known
    source: str = API  # where `nodes` come from, for messages
    api_error: ApiError | None = None  # why the API was not used
    via_hosts: tuple[Node, ...] = ()  # the control plane hosts of `--via`

    @property
    def api_answers(self) -> bool:
        """Whether the API has listed the nodes, so that none is missing."""
        return self.api_error is None

    @property
    def other_hosts(self) -> tuple[Node, ...]:
        """The hosts that are not nodes, and had an API server or etcd when `services` last asked."""
        return tuple(_as_control_plane(host) for host in inventory.saved_other_hosts(self.app.session))

    @property
    def hosts(self) -> dict[str, Node]:
        """All hosts by name."""
        # `other_hosts` are saved with the node list. Any other source replaces both.
        others = self.other_hosts if self.source in (API, SAVED) else ()
        return {host.name: host for host in (*self.via_hosts, *self.nodes, *others)}

    @property
    def control_planes(self) -> tuple[Node, ...]:
        """The hosts that are known to have an API server or etcd, without asking them."""
        named = {host.name for host in self.via_hosts}
        return tuple(host for host in self.hosts.values() if host.control_plane or host.name in named)

    def connect(self) -> None:
        """Make all hosts reachable by name, without asking the API for their addresses."""
        self.app.machines.add_nodes(list(self.hosts.values()))

    def layout(self, name: str) -> HostLayout:
        """Return where things are on a host, and whether it is a container."""
        return self.app.reader.layout(name)

    def services(self, *, all_nodes: bool = True) -> ClusterServices:
        """Ask the hosts how each component runs. This also finds hosts of API servers and etcd that are not nodes.

        Without `all_nodes`, only the nodes that may have an API server or etcd are asked.
        """
        # A node that is missing here would be mistaken for a host that is not a node.
        saved = () if self.api_answers else inventory.saved_nodes(self.app.session)
        nodes = {node.name: node for node in (*saved, *self.via_hosts, *self.nodes)}
        return find_services(self.app, tuple(nodes.values()), all_nodes=all_nodes, api=self.api_answers)


def discover(app: Connection, named: Sequence[str] = (), *, retry: bool = True) -> Topology:
    """Find the hosts through the API, or else as `discover_offline` does. `named` only matters without the API.

    Without `retry`, one failed request means that the API is down.
    """
    check_named(named)
    try:
        if not retry:
            app.reader.ping_api()
        return Topology(app, app.reader.nodes())
    except ApiError as err:
        return discover_offline(app, err, named)


def discover_offline(
    app: Connection,
    why: ApiError,
    named: Sequence[str] = (),
    recorded: Callable[[], RecordedHosts | None] = lambda: None,
) -> Topology:
    """Find the hosts without the API, whose error is `why`. The result may have no host at all."""
    topology = only_named(app, why, named)
    saved = tuple(_reachable(node) for node in inventory.saved_nodes(app.session))
    if any(node.control_plane for node in saved) or topology.other_hosts:
        return replace(topology, nodes=saved, source=SAVED)
    if record := recorded():
        return replace(topology, nodes=record.hosts, source=record.source)
    runs = list(inventory.runs_on(app.session))
    runs_with_roles = [run for run in runs if any(node.control_plane for node in inventory.nodes_of_run(run))]
    if saved and not runs_with_roles:  # neither knows a control plane node, so the saved list comes first again
        return replace(topology, nodes=saved, source=SAVED)
    if runs:
        run = (runs_with_roles or runs)[0]  # the newest
        use_ssh_like(app, run)  # if that run used SSH, so does this command
        return replace(topology, nodes=inventory.nodes_of_run(run), source=f"run {run.run}")
    if app.settings.service_hosts and not named:
        service_hosts = topology.services().nodes_by_host.values()
        return replace(topology, nodes=tuple(_as_control_plane(host) for host in service_hosts), source=SETTINGS)
    return topology


def only_named(app: Connection, why: ApiError, named: Sequence[str]) -> Topology:
    """Return the topology of just the hosts that the user passed, each by its name or as `[USER@]HOST[:PORT]`."""
    check_named(named)
    app.use_offline_session(why)
    known = known_hosts(app) if named else {}  # it reads every journal
    hosts = (known.get(text) or _as_control_plane(node_at_destination(text, text)) for text in named)
    return Topology(app, nodes=(), source=NAMED, api_error=why, via_hosts=tuple(hosts))


def only_recorded(app: Connection, why: ApiError, record: RecordedHosts) -> Topology:
    """Return the topology of just the hosts of a snapshot that the user has chosen."""
    return replace(only_named(app, why, ()), nodes=record.hosts, source=record.source)


def identifies_cluster(app: Connection, why: ApiError) -> bool:
    """Return whether the kubeconfig says which cluster is meant, although the API has failed with `why`."""
    app.use_offline_session(why)
    return bool(app.session.server)


def check_named(named: Iterable[str]) -> None:
    """Raise BadUsage unless each value of `--via` is a name or an SSH destination."""
    for text in named:
        if parse_destination(text) is None or len(text.split()) != 1 or text.startswith("-"):
            raise BadUsage(f'invalid --via "{text}": must be [USER@]HOST[:PORT]', remedy="pass a control plane node")


def saved_hosts(app: Connection) -> Mapping[str, Node]:
    """Return the hosts that the cluster's own API or services have listed, as they were saved then."""
    nodes = (node for node in inventory.saved_nodes(app.session) if node.addresses)
    return {host.name: host for host in (*nodes, *inventory.saved_other_hosts(app.session))}


def known_hosts(app: Connection) -> Mapping[str, Node]:
    """Return all hosts whose address this machine knows: the saved ones, and those of earlier runs."""
    return {**inventory.nodes_of_runs(app.session), **saved_hosts(app)}


def find_host(app: Connection, name: str, record: RecordedHosts | None) -> tuple[Node, str] | None:
    """Find one host without the API, in the usual order. Return it, and where its address comes from."""
    if saved := saved_hosts(app).get(name):
        return saved, SAVED
    from_run = inventory.nodes_of_runs(app.session).get(name)
    recorded = next((host for host in record.hosts if host.name == name), None) if record else None
    # A record that may belong to another cluster is the last resort.
    if record and recorded and (record.certain or not from_run):
        return recorded, record.source
    return (from_run, EARLIER_RUN) if from_run else None


def _reachable(node: Node) -> Node:
    """Return a node that can be located. If it has no address, its name is used."""
    return node if node.addresses else replace(node, addresses=(NodeAddress("Hostname", node.name),))


def _as_control_plane(host: Node) -> Node:
    return replace(host, roles=(inventory.CONTROL_PLANE,))

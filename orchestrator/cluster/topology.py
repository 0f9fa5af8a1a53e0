"""Find the hosts of a cluster, with or without its API. Every command finds its hosts here."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from orchestrator.cluster import inventory
from orchestrator.cluster.cached import reuse_ssh_settings
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.services import ClusterServices
from orchestrator.cluster.services import find_services
from orchestrator.engine.journal import Contents
from orchestrator.errors import ApiError, BadUsage
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.transport.locate import node_at_destination, parse_destination

#: The sources of hosts, as messages name them.
API = "the API"
VIA = "--via"
SAVED = inventory.SAVED
SETTINGS = "the settings"
EARLIER_RUN = "an earlier run"


@dataclass(frozen=True, slots=True)
class RecordedHosts:
    """The control plane hosts in a snapshot's record: the file that describes an etcd backup."""

    source: str  # for messages, such as `snapshot NAME`
    hosts: tuple[Node, ...]
    is_from_this_cluster: bool = True  # the record is known to belong to this cluster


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
        # The API's list and the saved list only have nodes. Other sources put all their hosts into `nodes`.
        others = self.other_hosts if self.source in (API, SAVED) else ()
        return {host.name: host for host in (*self.via_hosts, *self.nodes, *others)}

    @property
    def control_planes(self) -> tuple[Node, ...]:
        """The hosts that are known to have an API server or etcd, without asking them."""
        via_names = {host.name for host in self.via_hosts}
        return tuple(host for host in self.hosts.values() if host.control_plane or host.name in via_names)

    def connect(self) -> None:
        """Make all hosts reachable by name, without asking the API for their addresses."""
        self.app.machines.add_nodes(list(self.hosts.values()))

    def layout(self, name: str) -> HostLayout:
        """Return where things are on a host, and whether it is a container."""
        return self.app.reader.layout(name)

    def services(self, *, include_workers: bool = True) -> ClusterServices:
        """Ask the hosts how each component runs. This also finds hosts of API servers and etcd that are not nodes.

        Without `include_workers`, only the nodes that may have an API server or etcd are asked.
        """
        # Without the API, `self.nodes` may be incomplete, and `find_services` would take the rest for non-node hosts.
        saved = () if self.api_answers else inventory.saved_nodes(self.app.session)
        nodes = {node.name: node for node in (*saved, *self.via_hosts, *self.nodes)}
        return find_services(
            self.app, tuple(nodes.values()), include_workers=include_workers, api_is_up=self.api_answers
        )


def discover(app: Connection, via: Sequence[str] = (), *, retry: bool = True) -> Topology:
    """Find the hosts through the API, or else as `discover_offline` does. `via` only matters without the API.

    Without `retry`, one failed request means that the API is down.
    """
    validate_via_hosts(via)
    try:
        if not retry:
            app.reader.ping_api()
        return Topology(app, app.reader.nodes())
    except ApiError as err:
        return discover_offline(app, err, via)


def discover_offline(  # noqa: PLR0911  a return for each source
    app: Connection,
    api_error: ApiError,
    via: Sequence[str] = (),
    recorded: Callable[[], RecordedHosts | None] = lambda: None,
) -> Topology:
    """Find the hosts without the API: those in `via`, and those from the first of these sources, if any.

    1. The saved node list, if it has a control plane host.
    2. A snapshot's record, which `recorded` reads.
    3. The newest run that has a control plane node.
    4. Any saved node list.
    5. The newest run.
    6. `services.hosts` in the settings, unless there are `via` hosts.
    """
    topology = start_offline_session(app, api_error, via)
    saved = tuple(_with_fallback_address(node) for node in inventory.saved_nodes(app.session))
    if any(node.control_plane for node in saved) or topology.other_hosts:
        return replace(topology, nodes=saved, source=SAVED)
    if record := recorded():
        return replace(topology, nodes=record.hosts, source=record.source)
    runs = list(inventory.runs_on(app.session))
    for run in runs:
        if any(node.control_plane for node in inventory.nodes_of_run(run)):
            return _with_hosts_of_run(topology, run)
    if saved:
        return replace(topology, nodes=saved, source=SAVED)
    if runs:
        return _with_hosts_of_run(topology, runs[0])
    if app.settings.service_hosts and not via:
        service_hosts = topology.services().nodes_by_host.values()
        return replace(topology, nodes=tuple(_as_control_plane(host) for host in service_hosts), source=SETTINGS)
    return topology


def _with_hosts_of_run(topology: Topology, run: Contents) -> Topology:
    reuse_ssh_settings(topology.app, run)  # if that run used SSH, so does this command
    return replace(topology, nodes=inventory.nodes_of_run(run), source=f"run {run.run}")


def start_offline_session(app: Connection, api_error: ApiError, via: Sequence[str]) -> Topology:
    """Let `app` continue offline, and return just the `via` hosts, each a name or `[USER@]HOST[:PORT]`."""
    validate_via_hosts(via)
    app.use_offline_session(api_error)
    known = known_hosts(app) if via else {}  # only if needed, because it reads every journal
    hosts = (known.get(text) or _as_control_plane(node_at_destination(text, text)) for text in via)
    return Topology(app, nodes=(), source=VIA, api_error=api_error, via_hosts=tuple(hosts))


def only_recorded(app: Connection, api_error: ApiError, record: RecordedHosts) -> Topology:
    """Return the topology of just the hosts of a snapshot that the user has chosen."""
    return replace(start_offline_session(app, api_error, ()), nodes=record.hosts, source=record.source)


def go_offline_and_identify_cluster(app: Connection, api_error: ApiError) -> bool:
    """Let `app` continue offline, and return whether its kubeconfig still says which cluster is meant."""
    app.use_offline_session(api_error)
    return bool(app.session.server)


def validate_via_hosts(via: Iterable[str]) -> None:
    """Raise BadUsage unless each value of `--via` is a name or an SSH destination."""
    for text in via:
        is_plain_word = len(text.split()) == 1 and not text.startswith("-")
        if parse_destination(text) is None or not is_plain_word:
            raise BadUsage(f'invalid --via "{text}": must be [USER@]HOST[:PORT]', remedy="pass a control plane node")


def saved_hosts(app: Connection) -> Mapping[str, Node]:
    """Return the hosts that the cluster's own API or services have listed, as they were saved then."""
    nodes = (node for node in inventory.saved_nodes(app.session) if node.addresses)
    return {host.name: host for host in (*nodes, *inventory.saved_other_hosts(app.session))}


def known_hosts(app: Connection) -> Mapping[str, Node]:
    """Return all hosts whose address this machine knows: the saved ones, and those of earlier runs."""
    return {**inventory.nodes_of_runs(app.session), **saved_hosts(app)}


def find_host(app: Connection, name: str, record: RecordedHosts | None) -> tuple[Node, str] | None:
    """Find one host without the API. Return it, and where its address comes from.

    The sources are, in order: the saved hosts, a record of this cluster, earlier runs, and any other record.
    """
    if saved := saved_hosts(app).get(name):
        return saved, SAVED
    from_run = inventory.nodes_of_runs(app.session).get(name)
    if record and (record.is_from_this_cluster or from_run is None):
        for host in record.hosts:
            if host.name == name:
                return host, record.source
    return (from_run, EARLIER_RUN) if from_run else None


def _with_fallback_address(node: Node) -> Node:
    """Return a node that can be located. If it has no address, its name is used."""
    return node if node.addresses else replace(node, addresses=(NodeAddress("Hostname", node.name),))


def _as_control_plane(host: Node) -> Node:
    return replace(host, roles=(inventory.CONTROL_PLANE,))

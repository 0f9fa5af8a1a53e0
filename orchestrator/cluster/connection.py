"""The connection to one cluster and its hosts."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property
from typing import TYPE_CHECKING, Any

from orchestrator.cluster.ca_history import was_ca_replaced_since
from orchestrator.cluster.inventory import is_of_cluster, saved_nodes, saved_other_hosts
from orchestrator.engine import retry, runs
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.events import Event, NullSink, Sink, report_retries
from orchestrator.engine.journal import Contents
from orchestrator.engine.lease import LeaseRecord, locked
from orchestrator.engine.plan import Plan, Step, StepParams
from orchestrator.errors import ApiError, ApiUnreachable, BadUsage
from orchestrator.features import run_kind
from orchestrator.kube.kubeconfig import RequestOptions, selection_hint
from orchestrator.kube.lease import KubeLeases
from orchestrator.kube.model import Node
from orchestrator.output.console import notice
from orchestrator.transport import locate, minikube
from orchestrator.transport.local import can_run_locally, is_this_machine
from orchestrator.transport.secrets import Secrets
from orchestrator.transport.settings import local_user
lazy from orchestrator.cluster import recognition
lazy from orchestrator.cluster.client import NodeHosts, ReadClient, WriteClient, this_machine
lazy from orchestrator.cluster.layouts import Layouts
lazy from orchestrator.kube.cluster import ApiDryRun
lazy from orchestrator.kube.records import RETRY_TIMEOUT_S, LeaseRecords
lazy from orchestrator.kube.server_info import ServerInfo
lazy from orchestrator.kube.session import connect, unconnected, without_login
lazy from orchestrator.transport.config import SshConfig
lazy from orchestrator.transport.pool import HostPool

if TYPE_CHECKING:
    from orchestrator.cluster.protocols import ClusterReader
    from orchestrator.kube.records import RecordStore
    from orchestrator.kube.session import Session
    from orchestrator.transport.machine import Machine

#: How long to retry connecting to a host. A step that waits for a reboot connects again.
HOST_RETRY_TIMEOUT_S = 30.0
_CONTEXT_HAS_CHANGED = (
    "the run used this context, but the kubeconfig has changed since\n"
    "pass --kubeconfig with a file for the run's cluster, or start a new run"
)


class DryRun(StrEnum):
    """kubectl's `--dry-run`."""

    NONE = "none"
    CLIENT = "client"
    SERVER = "server"


@dataclass(frozen=True, slots=True)
class ConnectionSettings:
    """The settings that all commands share."""

    kubeconfig: str | None = None
    context: str | None = None
    owner: str = ""  # the owner of cordons and leases; "" for `user@host`
    yes: bool = False  # start a plan for several nodes without asking
    dry_run: DryRun = DryRun.NONE
    retry_timeout_s: float = 60.0  # how long to retry temporary API errors; see also `session.FIRST_CONTACT_S`
    chunk_size: int = 500  # objects in a page of a list; 0 for no pages
    ssh: bool = False  # connect to all nodes over SSH, including those of kind and minikube
    window: str = ""  # the maintenance window in which work on nodes may start; "" for any time
    quiet: bool = False  # print nothing on success
    verbose: bool = False  # show details: each step, notes, and the output of kubeadm
    service_hosts: tuple[str, ...] = ()  # hosts of components that are not nodes, as `[USER@]HOST[:PORT]`
    service_units: tuple[str, ...] = ()  # units of components, as `[HOST/]COMPONENT=UNIT`
    backup_recipients: tuple[str, ...] = ()  # public keys, or `@FILE`, for the snapshots that are taken before changes
    check_variables: tuple[tuple[str, str], ...] = ()  # environment variables for a playbook's health checks
    requests: RequestOptions = field(default_factory=RequestOptions)
    cordon_reason: str = ""  # the user's reason for the cordons of a command that has one of its own


def default_owner() -> str:
    """Return `user@host` of this process."""
    return f"{local_user() or os.getuid()}@{socket.gethostname()}"


class Connection:
    """The connection of one process to one cluster. Everything is connected when it is first needed."""

    origin: Contents | None = None  # the run that is resumed or undone

    def __init__(
        self,
        settings: ConnectionSettings,
        sink: Sink,
        confirm: Callable[[Plan], bool] | None = None,  # shows a plan and asks; None if nobody can answer
        say: Callable[[str], None] = notice,  # explains what happens after Ctrl-C
        ask_secret: Callable[[str], str] | None = None,  # reads a line without echo; None if nobody can answer
        command: Sequence[str] = (),  # the command line, for the records of runs
    ) -> None:
        self.settings = settings
        self.sink = sink
        self.clock = SystemClock()
        self._ask_secret = ask_secret
        # For the subclass `operations.App`, which runs plans.
        self._confirm = confirm
        self._say = say
        self._command = list(command)

    # ---- the API server ----------------------------------------------------------------------------------------------

    @cached_property
    def session(self) -> Session:
        """The session with the API server."""
        session = connect(self.settings.kubeconfig, self.settings.context, self.clock)
        session.request_options = self.settings.requests
        return session

    @property
    def connected(self) -> bool:
        """Whether there is a `session` already."""
        return "session" in vars(self)  # where `cached_property` stores it

    def session_without_login(self) -> Session | None:
        """Return a session to ask for the cluster's URL and CA; None without a kubeconfig. No plugin is run for it."""
        if self.connected:
            return self.session if self.session.server else None
        return without_login(self.settings.kubeconfig, self.settings.context)

    def use_offline_session(self, why: ApiError) -> None:
        """Continue without the API if there is no session. Every request raises `why` then."""
        if not self.connected:
            self.session = unconnected(self.settings.kubeconfig, self.settings.context, why, self.clock)

    @cached_property
    def read_client(self) -> ClusterReader:
        """A client that can only read the cluster and its hosts. For planning, use `reader`."""
        return ReadClient(
            self.session,
            self.clock,
            self.sink,
            machines=self.machines,
            check_variables=self.settings.check_variables,
            **self._api_options,
        )

    @cached_property
    def writer(self) -> WriteClient:
        """Changes the cluster and its hosts."""
        return WriteClient(self.session, self.clock, self.sink, machines=self.machines, **self._api_options)

    @property
    def reader(self) -> ClusterReader:
        """The client for planning. Except in a dry run, it is the writer, so that the run reuses what it has read."""
        return self.writer if self.settings.dry_run is DryRun.NONE else self.read_client

    @cached_property
    def server_dry_runner(self) -> ApiDryRun:
        """Sends changes with `dryRun`, so that the API server only checks them."""
        return ApiDryRun(self.session, self.clock, self.sink, **self._api_options)

    @cached_property
    def records(self) -> RecordStore:
        """The cluster's holds and rollouts."""
        return LeaseRecords(self.session, self.clock, NullSink(), retry_timeout_s=RETRY_TIMEOUT_S)

    @property
    def _api_options(self) -> dict[str, Any]:
        return {"retry_timeout_s": self.settings.retry_timeout_s, "chunk_size": self.settings.chunk_size}

    # ---- hosts -------------------------------------------------------------------------------------------------------

    @cached_property
    def machines(self) -> NodeHosts:
        """The hosts of the nodes."""

        def connect(node: Node) -> Machine:
            return self.pool.host(self.location_of(node))

        return NodeHosts(connect, self.clock, runs.snapshots(), self.external_host, self._layouts)

    @cached_property
    def _layouts(self) -> Layouts:
        return Layouts()

    @cached_property
    def pool(self) -> HostPool:
        """The connections to hosts, with the user's SSH settings."""

        def warn(why: str) -> None:
            self.sink.emit(Event("ssh.settings", {"why": why}, "warning"))

        return HostPool(
            SshConfig(log=warn),
            Secrets(self._ask_secret),
            self.clock,
            retry_timeout_s=HOST_RETRY_TIMEOUT_S,
            recognize=self.recognize,
            environment=self._layouts.environment,
        )

    def server_info(self) -> ServerInfo:
        """Return a reader for facts about the API server and the credentials."""
        return ServerInfo(self.session, self.clock, retry_timeout_s=self.settings.retry_timeout_s)

    def recognize(self, host: Machine, boot_id: str) -> None:
        """Check a host with an unexpected boot ID. Raise OtherMachine if it is not the node that it should be."""
        recognition.recognize(self.session, lambda: self.read_client.nodes(), host, boot_id)  # noqa: PLW0108  lazy

    def host(self, node: str) -> Machine:
        """Return the host of a node, for commands outside of a run, which are not recorded."""
        return self.machines.machine(self.writer, node)

    def location_of(self, node: Node) -> locate.Location:
        """Return how the node's host is reached: directly, if this process runs there and may work there."""
        if is_this_machine(node) and self._can_run_locally():
            return locate.LocalLocation(node.name, node.boot_id)
        if self.settings.ssh:
            return locate.locate_by_ssh(node)
        profile = locate.minikube_profile(node)
        return locate.locate(node, minikube.read_driver(profile) if profile else "")

    def _can_run_locally(self) -> bool:
        return can_run_locally(
            is_root=os.geteuid() == 0,
            prefers_ssh=self.settings.ssh,
            can_prompt=self._ask_secret is not None,
            has_sudo=lambda: self.local_host().has_sudo(),
        )

    def local_host(self) -> Machine:
        """Return this machine. This needs no cluster."""
        return this_machine(self.clock)

    def external_host(self, text: str) -> Machine:
        """Return a host that is not a node, for backups, by `sftp://[USER@]HOST[:PORT]`."""
        return self.pool.host(locate.parse_sftp_url(text))

    # ---- runs --------------------------------------------------------------------------------------------------------

    @property
    def owner(self) -> str:
        """The owner of the changes."""
        return self.settings.owner or default_owner()

    def check_not_locked(self) -> None:
        """Fail fast if another run holds the lock. The enclosing playbook does not count. Does not take the lock."""
        lease = self.read_lease()
        if not lease or not lease.is_held(self.clock.wall()):
            return
        playbook_run_id, _step = runs.playbook_step()
        if playbook_run_id and lease.run == playbook_run_id:
            return
        if not runs.owner_process_dead(lease.run):
            raise locked(lease, self.owner)

    def read_lease(self) -> LeaseRecord | None:
        """Return the cluster's lock, even if it has expired."""
        return self.session.with_retries(
            retry.API_READ,
            KubeLeases(self.session, self.clock).read,
            clock=self.clock,
            retry_timeout_s=self.settings.retry_timeout_s,
            on_retry=report_retries(self.sink),
        )

    def selection(self) -> dict[str, str | list[str]]:
        """Return the kubeconfig files and the context in use, as a run records them."""
        choice = self.session.choice
        return {"context": choice.context, "kubeconfig": [str(path.absolute()) for path in choice.files]}

    def impersonation(self) -> dict[str, dict[str, Any]]:
        """Return the user of `--as`, as a run records it; nothing without that flag."""
        options = self.settings.requests
        recorded = {"as_user": options.as_user, "as_groups": options.as_groups, "as_uid": options.as_uid}
        return {"as": recorded} if options.as_user else {}

    def use_cluster_of_run(self, run: Contents) -> None:
        """Connect to the cluster and the hosts of a run, the same way as the run."""
        if self.settings.requests.as_user and run.plan.kind in ("play", runs.ROLLOUT_KIND):
            raise BadUsage("--as would not apply to the commands of a playbook", remedy="set `as` in the kubeconfig")
        self._adopt_settings(run)
        steps = [step.with_typed_params(StepParams) for step in run.plan.steps()]
        without_api = any(step.params.without_api for step in steps)
        try:
            self._open_session(run, without_api=without_api)
        except ApiUnreachable as err:  # there is no kubeconfig
            err.remedy, err.with_flags = _kubeconfig_hint(run)
            raise
        self.session.expects_api = True  # the API server responded when the run started, so wait for it if it is down
        self._refuse_other_cluster(run)
        self.origin = run
        self._register_hosts(run, steps, without_api=without_api)

    def _adopt_settings(self, run: Contents) -> None:
        if run.meta.get("ssh"):
            self.settings = replace(self.settings, ssh=True)
        if run.meta.get("window") and not self.settings.window:
            self.settings = replace(self.settings, window=run.meta["window"])
        if (user := run.meta.get("as")) and not self.settings.requests.as_user:
            requests = replace(self.settings.requests, **{**user, "as_groups": tuple(user["as_groups"])})
            self.settings = replace(self.settings, requests=requests)
            if self.connected:
                self.session.request_options = requests

    def _register_hosts(self, run: Contents, steps: Sequence[Step[StepParams]], *, without_api: bool) -> None:
        """Make the run's hosts reachable at the addresses that it recorded."""
        self.machines.add_nodes(saved_other_hosts(self.session))

        addresses = {step.node: (step.params.address, step.params.provider) for step in steps if step.params.address}
        if without_api:  # the addresses of the other nodes cannot be looked up, so use those that the run recorded
            addresses = {**run.meta.get(runs.HOSTS, {}), **addresses}
        boot_ids = {node.name: node.boot_id for node in saved_nodes(self.session)}
        nodes = [Node.at(name, address, provider) for name, (address, provider) in addresses.items()]
        self.machines.add_nodes([replace(node, boot_id=boot_ids.get(node.name, "")) for node in nodes])

    def _refuse_other_cluster(self, run: Contents) -> None:
        server = run.meta.get("server")
        current_server = self.session.server
        if is_of_cluster(run, self.session):
            return
        if server != current_server:
            which = f"the cluster at {server}, but this context points to {current_server}"
        elif run_kind(run.plan.kind).changes_ca or was_ca_replaced_since(run, self.session):
            return  # only the CA differs, because of this run or a later one
        else:
            which = f"a different cluster at {server}: its CA differs from that of this context"
        uses_same_context = all(run.meta.get(key) == value for key, value in self.selection().items())
        remedy, flags = (_CONTEXT_HAS_CHANGED, ()) if uses_same_context else _kubeconfig_hint(run)
        raise BadUsage(f"run {run.run} belongs to {which}", remedy=remedy, with_flags=flags)

    def _open_session(self, run: Contents, *, without_api: bool) -> None:
        """Open the session. Fall back to an offline session if the run needs no API."""
        try:
            _ = self.session  # the first access connects
        except ApiError as err:
            if not without_api:
                raise
            self.use_offline_session(err)
            run_had_server_url = run.meta.get("server") != ""  # a missing key only means that it was not recorded
            if run_had_server_url and not self.session.server:
                raise  # without a URL, there is no way to verify that this is the run's cluster


def _kubeconfig_hint(run: Contents) -> tuple[str, tuple[str, ...]]:
    """Return the hint on how to reach a run's cluster, and the flags for it. There are no flags for several files."""
    files = list(run.meta.get("kubeconfig") or [])
    context = run.meta.get("context") or ""
    flags = ("--kubeconfig", files[0], "--context", context) if len(files) == 1 else ()
    return selection_hint(files, context), flags

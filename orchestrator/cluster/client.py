"""Read and change a cluster together with its hosts: the classes behind `cluster.protocols`."""

from __future__ import annotations

import contextlib
import platform
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from orchestrator.cluster import created as created_machines
from orchestrator.cluster.answer_cache import AnswerCache, QueryKey
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.sections import DEFINED, Query, remembered_arguments
from orchestrator.cluster.inventory import NodeListSaver
from orchestrator.cluster.layouts import Layouts
from orchestrator.cluster.protocols import JobId, JobStatus
from orchestrator.cluster.stores import OpenStore, ReadOnlyStore, ReadOnlyView, Store
from orchestrator.cluster.user_commands import Variables, local_environment, script_argv
from orchestrator.engine.clock import Clock
from orchestrator.engine.events import Event, Sink
from orchestrator.engine.host import Completed, Host, check_result
from orchestrator.engine.journal import Journal
from orchestrator.errors import ApiNotFound, BadUsage
from orchestrator.kube.addons import KubeAddons
from orchestrator.kube.cluster import ApiReader, ApiWriter
from orchestrator.kube.kubeconfig import Choice
from orchestrator.kube.maintenance import KubeMaintenance
from orchestrator.kube.model import Answer, Node, WebAnswer
from orchestrator.kube.objects import ApiObjects
from orchestrator.kube.probes import ApiProbes
from orchestrator.kube.records import LeaseRecords
from orchestrator.kube.view import WatchThresholds
from orchestrator.local.paths import is_file
from orchestrator.shell import command_line, invocation, script
from orchestrator.transport import detached, web
from orchestrator.transport.local import LocalTransport
from orchestrator.transport.locate import network_address, provider_of
from orchestrator.transport.machine import Machine
from orchestrator.transport.recorded import RecordingHost
from orchestrator.transport.secrets import Secrets

if TYPE_CHECKING:
    from orchestrator.kube.session import Session

#: A host's answer is reused for this long, because consecutive steps of a node send the same queries.
FRESH_S = 1.0
#: The timeout of a health check's command.
CHECK_S = 60.0


def this_machine(clock: Clock, env: Mapping[str, str] | None = None) -> Machine:
    """Return this machine as a host, on which commands run as the operator. This needs no cluster."""
    environment = Layouts().environment
    return Machine(
        platform.node(),
        LocalTransport(env),
        Secrets(),
        clock,
        retry_timeout_s=0.0,
        uses_sudo=False,
        environment=environment,
    )


def _no_external_host(location: str) -> Host:
    raise BadUsage(f"cannot reach {location} from here", remedy="use a local directory")


@dataclass(eq=False, repr=False)
class NodeHosts:
    """The hosts of a cluster's nodes. Each is connected when it is first needed. Thread-safe."""

    connect: Callable[[Node], Machine]
    clock: Clock
    download_dir: Path  # the directory for files that are downloaded from hosts
    external_host: Callable[[str], Host] = _no_external_host  # returns a host by `sftp://[USER@]HOST[:PORT]`
    layouts: Layouts = field(default_factory=Layouts)

    def __post_init__(self) -> None:
        self._nodes: dict[str, tuple[Node, Machine]] = {}
        self._cache = AnswerCache(self.clock, max_age_s=FRESH_S)
        self._query_locks: dict[QueryKey, threading.Lock] = {}
        # A query that `remembers` prints values which its next call gets as additional arguments.
        self._arguments_from_last_answer: dict[QueryKey, tuple[str, ...]] = {}
        self._mutex = threading.Lock()

    def machine(self, reader: ApiReader, node: str) -> Machine:
        """Return the host of a node. The API is asked for the address only once, because it may be down later."""
        with self._mutex:
            known = self._nodes.get(node)
        if known is None:
            self.add_nodes([self._find(reader, node)])
            with self._mutex:
                known = self._nodes[node]
        _, host = known
        return host

    def _find(self, reader: ApiReader, node: str) -> Node:
        """Read the node. For a machine that a run created and that has not joined yet, only the address is known."""
        try:
            return reader.node(node)
        except ApiNotFound:
            record = created_machines.read(self.download_dir / created_machines.file_name(node))
            if record is None:
                raise
            return Node.at(node, record.address)

    def add_nodes(self, nodes: Sequence[Node]) -> None:
        for node in nodes:
            host = self.connect(node)
            with self._mutex:
                self._nodes[node.name] = (node, host)

    def locations(self) -> dict[str, tuple[str, str]]:
        """Return the address and the provider of each known host, by node name."""
        with self._mutex:
            nodes = [node for node, _ in self._nodes.values()]
        return {n.name: (network_address(n), provider_of(n)) for n in nodes}

    def ask(self, host: Host, node: str, query: Query, args: tuple[str, ...], stdin: Path | None = None) -> str:
        """Run a query, or reuse a fresh answer. Threads with the same query wait for one answer."""
        if query not in DEFINED:
            raise ValueError(f"{query.name} is not a defined query")
        key = QueryKey(node, query.name, stdin, args)
        with self._mutex:
            query_lock = self._query_locks.setdefault(key, threading.Lock())
        with query_lock:
            return self._cache.get_or_ask(key, lambda: self._run_query(host, query, key))

    def _run_query(self, host: Host, query: Query, key: QueryKey) -> str:
        argv = command_line(query.script, (*key.args, *self._arguments_from_last_answer.get(key, ())))
        done = check_result(host, host.run(argv, timeout_s=query.timeout_s, stdin=key.stdin or b"", repeatable=True))
        answer = done.stdout.decode(errors="replace")
        if query.remembers:
            self._arguments_from_last_answer[key] = remembered_arguments(answer)
        return answer

    def asking_once(self) -> AbstractContextManager[None]:
        """Send each query only once during the block. A preview has the same queries for each step of a node."""
        return self._cache.keeping_answers()

    def invalidate_cache(self, node: str) -> None:
        """Drop the answers of a host, because a command may change the host."""
        self._cache.invalidate(node)


class ReadClient(KubeMaintenance, KubeAddons):
    """Implements `cluster.protocols.ClusterReader`."""

    def __init__(
        self,
        session: Session,
        clock: Clock,
        sink: Sink,
        *,
        machines: NodeHosts,
        check_variables: Variables = (),
        **options: Any,
    ) -> None:
        super().__init__(session, clock, sink, **options)
        self._machines = machines
        self._saved_nodes = NodeListSaver(self._session)
        # Health checks get their KUBECONFIG from `local_environment`.
        self._check_variables = {name: value for name, value in check_variables if name != "KUBECONFIG"}

    def nodes(self, selector: str = "") -> tuple[Node, ...]:
        """List the nodes by name. The whole list is saved for when the API server is down."""
        nodes = super().nodes(selector)
        if not selector:
            self._saved_nodes.save(nodes)
        return nodes

    def ask(self, node: str, query: Query, *args: str, stdin: Path | None = None) -> str:
        return self._machines.ask(self._host(node), node, query, args, stdin)

    def read_url(self, url: str) -> WebAnswer:
        return web.read(url, self._clock.wall())

    def run_check(self, command: str, directory: str) -> Completed:
        argv = invocation(script(__file__, "run_check.sh"), directory=directory, command=script_argv(command))
        with local_environment(self._session.choice, self._check_variables) as env:
            return this_machine(self._clock, env).run(argv, timeout_s=CHECK_S, sudo=False)

    def layout(self, node: str) -> HostLayout:
        return self._machines.layouts.of(self._unrecorded_host(node))

    def ask_whether_up(self, node: str) -> Answer:
        return self._unrecorded_host(node).ask_whether_up()

    def job_status(self, node: str, job: JobId) -> JobStatus:
        state, rc = detached.state(self._host(node), detached.Unit(job.plan, job.step))
        return JobStatus(state, rc)

    def local_file(self, name: str) -> Path | None:
        path = self._machines.download_dir / name
        return path if is_file(path) else None

    def local_path(self, name: str) -> Path:
        return self._machines.download_dir / name

    def read_store(self, url: str, node: str, open_store: OpenStore) -> ReadOnlyStore:
        return ReadOnlyView(self._store(url, node, open_store))

    def _store(self, url: str, node: str, open_store: OpenStore) -> Store:
        def host(location: str) -> Host:
            if location.startswith("sftp://"):
                return self._machines.external_host(location)
            if location == "node":  # in a store's URL, this word is a placeholder for the given node
                return self._host(node)
            return self._host(location)

        return open_store(url, resolve_host=host)

    def _host(self, node: str) -> Host:
        """Return the host for commands. `WriteClient` overrides this to record them during a run."""
        return self._unrecorded_host(node)

    def _unrecorded_host(self, node: str) -> Machine:
        return self._machines.machine(self, node)


class WriteClient(ReadClient, ApiWriter):
    """Implements `cluster.protocols.ClusterWriter`."""

    view_limits = WatchThresholds()

    def __init__(self, session: Session, clock: Clock, sink: Sink, *, machines: NodeHosts, **options: Any) -> None:
        super().__init__(session, clock, sink, machines=machines, **options)
        self._recorders: dict[str, RecordingHost] = {}
        self._make_recorder: Callable[[Machine], RecordingHost] | None = None  # None outside of a run

    @contextlib.contextmanager
    def recording(self, directory: Path, journal: Journal, sink: Sink) -> Iterator[None]:
        """Record all commands on hosts in a run's directory and its open journal.

        Meanwhile, API objects are cached in a view, so that repeated reads of a large cluster transfer only changes.
        """

        def emit(name: str, *, level: str = "info", **fields: Any) -> None:
            sink.emit(Event(name, {"run": journal.run, **fields}, level))

        def make_recorder(host: Machine) -> RecordingHost:
            return RecordingHost(host, directory, emit, self._clock, journal.command)

        self._session.expects_api = True  # a run waits for the API server, even for one that was down at its start
        self._recorders.clear()
        self._make_recorder = make_recorder
        try:
            with self.viewing(self.view_limits):
                yield
        finally:
            self._make_recorder = None
            self._recorders.clear()

    def host(self, node: str) -> Host:
        self._machines.invalidate_cache(node)
        return self._host(node)

    def chosen_context(self) -> Choice:
        return self._session.choice

    def this_machine(self, env: Mapping[str, str]) -> Host:
        """Return this machine. Its commands are recorded like those of hosts."""
        machine = this_machine(self._clock, env)
        return self._make_recorder(machine) if self._make_recorder else machine

    def run_to_completion(
        self,
        node: str,
        argv: Sequence[str],
        job: JobId,
        *,
        timeout_s: float,
        restart: bool = False,
        report_earlier_failure: bool = False,
        on_line: Callable[[str], None] | None = None,
        on_unreachable: Callable[[Exception, float], None] | None = None,
    ) -> Completed:
        """Run a detached command, or reattach to it if the same `job` is still running.

        The host keeps the result of a finished job, and returns that until `detached.clean` has removed it. By default,
        an earlier success is returned, and a failed job starts again. Pass at most one flag to change that:

        - `restart`: a job that succeeded starts again, too.
        - `report_earlier_failure`: any earlier result is returned. A failed job starts again only on the next call.
        """
        self._machines.invalidate_cache(node)
        unit = detached.Unit(job.plan, job.step)
        earlier = JobStatus(*detached.state(self._unrecorded_host(node), unit))
        if not report_earlier_failure and _should_start_again(earlier, restart=restart):
            detached.clean(self._host(node), unit)
        done = self._start_or_reattach(
            node, argv, unit, timeout_s=timeout_s, on_line=on_line, on_unreachable=on_unreachable
        )
        if report_earlier_failure and done.rc:  # the caller now learns of the failure, so the next call may start again
            detached.clean(self._host(node), unit)
        return done

    def _start_or_reattach(
        self,
        node: str,
        argv: Sequence[str],
        unit: detached.Unit,
        *,
        timeout_s: float,
        on_line: Callable[[str], None] | None,
        on_unreachable: Callable[[Exception, float], None] | None,
    ) -> Completed:
        """Wait for a job's result. The run's log gets one entry for the job, not one for each command that polls it."""

        def run(line_handler: Callable[[str], None] | None) -> Completed:
            return detached.run_detached(
                self._unrecorded_host(node),
                argv,
                unit=unit,
                timeout_s=timeout_s,
                clock=self._clock,
                on_line=line_handler,
                waiting=on_unreachable,
            )

        host = self._host(node)
        try:
            if isinstance(host, RecordingHost):
                return host.recording(argv, run, on_line=on_line)
            return run(on_line)
        finally:
            self._machines.invalidate_cache(node)

    def probes(self) -> ApiProbes:
        return ApiProbes(self._session, self._clock, self._sink, retry_timeout_s=self._retry_timeout_s)

    def records(self) -> LeaseRecords:
        return LeaseRecords(self._session, self._clock, self._sink, retry_timeout_s=self._retry_timeout_s)

    def reload_credentials(self) -> None:
        self._session.reload_credentials()

    def objects(self) -> ApiObjects:
        return ApiObjects(self._session, self._clock, self._sink, retry_timeout_s=self._retry_timeout_s)

    def store(self, url: str, node: str, open_store: OpenStore) -> Store:
        return self._store(url, node, open_store)

    def download(self, node: str, path: str, name: str, *, timeout_s: float, verify_checksum: bool = True) -> Path:
        local = self.local_path(name)
        for directory in (self._machines.download_dir, local.parent):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._host(node).fetch(path, local, timeout_s=timeout_s, verify_checksum=verify_checksum)
        return local

    def _host(self, node: str) -> Host:
        machine = self._unrecorded_host(node)
        if self._make_recorder is None:
            return machine
        return self._recorders.setdefault(node, self._make_recorder(machine))


def _should_start_again(earlier: JobStatus, *, restart: bool) -> bool:
    if earlier.succeeded:
        return restart
    return earlier.state in ("ended", "late", "vanished")  # it failed, timed out or was killed

"""The simulated cluster, with its hosts. `reader` returns a ClusterReader, and `writer` a ClusterWriter.

It has the delays seen on real clusters. Anything that a command must never do fails the test at once (`site_rules`).
"""

import hashlib
import json
import re
from contextlib import contextmanager, nullcontext
from fnmatch import fnmatch
from pathlib import Path

import yaml

from orchestrator.cluster.client import NodeHosts
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.kubeadm import STATIC_PODS, with_version
from orchestrator.cluster.facts.sections import DEFINED
from orchestrator.cluster.inventory import save_nodes
from orchestrator.cluster.protocols import JobStatus
from orchestrator.cluster.stores import ReadOnlyView
from orchestrator.engine.host import Completed
from orchestrator.errors import (
    ApiUnreachable,
    CommandTimedOut,
    CommandVanished,
    HostError,
    HostFileMissing,
    HostUnreachable,
    Refused,
    StoreError,
)
from orchestrator.formats.yaml_loader import SAFE_LOADER
from orchestrator.kube.model import PROBE_LABEL, Answer, LeaseRenewal, NodeAddress, PodChange
from orchestrator.maintenance.backups.snapshot_steps import _SAVE
from orchestrator.maintenance.backups.steps import _COLLECT
from orchestrator.maintenance.backups.store.destinations.base import part_name
from orchestrator.maintenance.backups.store.destinations.directory import DirectoryStore
from orchestrator.maintenance.backups.store.destinations.url import open_store
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.transport.locate import destination_of, parse_destination
from tests.fakes.apt_scripts import SET_REPOSITORY
from tests.fakes.cluster import CORDON, FakeCluster, FakeHands, FakeView
from tests.fakes.crash import Life
from tests.fakes.records import FakeRecords
from tests.fakes.scripts import named, unchained
from tests.fakes.site_answers import answer
from tests.fakes.site_edits import KUBELET_CONFIGURATION
from tests.fakes.site_etcd import Data
from tests.fakes.site_machines import ENDPOINT, KEYS, NO_SPACE, FakeMachine, snapshot_of
from tests.fakes.site_members import Members
from tests.fakes.site_objects import SiteLeases, SiteObjects
from tests.fakes.site_pki import ClusterPki
from tests.fakes.site_probes import SiteProbes
from tests.fakes.site_rules import Rules

#: How long the real adapters retry an API server, and a host.
API_PATIENCE_S, HOST_RETRY_TIMEOUT_S = 60.0, 30.0
#: Short commands on hosts, as effects.
SHORT = {_SAVE: "save", _COLLECT: "collect", SET_REPOSITORY: "move"}
_ON_A_NODE = re.compile(r"([a-z][a-z0-9-]*):(/[^/].*)")


class FakeSite(FakeCluster):
    """The cluster and its hosts.

    Args:
        clock: Its time.
        kept: The directory for files fetched from hosts.
        planes: How many control plane nodes, `cp-1` and so on.
        workers: How many workers, `node-1` and so on.
        version: The version of all components.
        max_unavailable: How many workers the run may have out of service at once.

    Attributes:
        machines: Name -> the host of a node. `spares` has the hosts that are not nodes.
        members: etcd's member list.
        pki: The CAs.
        leases: The cluster's run lock.
        tokens: ID -> secret, of the bootstrap tokens.
        endpoint: The URL at which kubelets reach the API.
        update_refusal: Why a webhook rejects changes of pods.
        diary: What has stopped and started, in order.
        changes: The effects of the commands of a `Simulation`.
        arguments: Those of all scripts that changed a host. Other users of a host can see them.
        operator_commands: The last word of a command on the operator's machine -> a function of its input.
        kubernetes: The version that kubeadm's configuration names. `stored` has the rest of it.
        addons: The version of kube-proxy.
        leader: The control plane node of the etcd leader.
        elects: Controller managers and schedulers hold elections.
        hooks: The operator's hooks that ran, and where.
        hook_rc: Their exit code.
        last_asked: When a host was last asked for its state.
        cluster_name: As kubeadm wrote it into manifests.
        ca_sha256: SHA-256 of the cluster's CA certificate.
        revision: etcd's revision.
        alarms: etcd's alarms, as etcdctl prints them.
        configurations: Revision -> `kubernetes` and `stored` in a snapshot that was taken at that revision.
        records: The holds and rollouts. `records_at` has those of each snapshot, by revision.
        backs_up_configuration: Snapshots contain kubeadm's ConfigMap, besides `KEYS`.
        configured: kubeadm's configuration is in the cluster.
        external: `--etcd-servers` of API servers whose etcd is on other machines.
        clients: Control plane nodes that have a client for that etcd.
        full: Destinations that have no room.
        ahead_s: The cluster's clocks are ahead of the operator's.
        lagging_s: Node -> how far its clock is behind the others.
        silent: Keys of pods that refuse connections from hosts.
        breaks: Reads that fail, through the operator's endpoint or the one that hosts use.
    """

    blocks_ssh = False  # as a firewall does; the cluster itself works

    def __init__(self, clock, kept, *, planes=1, workers=2, version="1.36.3", max_unavailable=1):
        super().__init__(clock)
        self.kept = kept
        self.kubernetes = self.addons = version
        self.edited_addons = {}  # target -> the edited object; empty if it was deleted
        self.stored = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion:\n"
        self.machines, self.spares = {}, {}
        self.members, self.pki, self.leases = Members(self), ClusterPki(self), SiteLeases(self)
        self.tokens, self.endpoint = {}, ENDPOINT
        self.diary, self.changes, self.arguments = [], [], []
        self.operator_commands, self.update_refusal = {}, ""
        self.probe_services = set()  # by their owners
        self.hooks, self.hook_rc = [], 0
        self.deprecated_requests = ()
        self.last_asked = clock.wall()
        self.rules = Rules(self, "ann@laptop", max_unavailable)
        for number in range(1, planes + 1):
            self._add(f"cp-{number}", version, plane=True)
        for number in range(1, workers + 1):
            self._add(f"node-{number}", version, plane=False)
        self.leader, self.elects = "cp-1", True
        self.cluster_name = "kubernetes"
        self.ca_sha256 = hashlib.sha256(b"ca.crt").hexdigest()
        self.revision, self.alarms, self.configured = 1 + len(KEYS), [], True
        self.configurations, self.backs_up_configuration = {}, False
        self.records, self.records_at = FakeRecords(), {}
        self.external, self.clients = "", ()
        self.full, self.silent = set(), set()
        self.unreadable_files, self.locked_files = [], []  # patterns, for archived and locked objects at destinations
        self.ahead_s, self.lagging_s = 0.0, {}
        self.breaks = {"here": 0, "endpoint": 0}

    def _add(self, name, version, *, plane):
        self.register(self.add_spare(name, version), plane=plane)
        self.diary.clear()

    def add_spare(self, name, version="1.36.3"):
        """Add a fresh host."""
        address = f"198.18.0.{len(self.machines) + len(self.spares) + 11}"
        machine = self.spares[name] = FakeMachine(self, name, address, version)
        machine.joining.clean = True
        return machine

    def register(self, machine, *, plane):
        """Make a spare host a node."""
        name = machine.name
        self.machines[name] = self.spares.pop(name)
        machine.joining.clean, machine.asks_itself, machine.units.kubelet_stopped_at = False, plane, None
        # Pods of applications prefer workers, as if control plane nodes were tainted softly.
        roles, label = (("control-plane",), "node-role.kubernetes.io/control-plane") if plane else ((), "preferred")
        self.add_node(
            name,
            roles=roles,
            labels={label: "", "kubernetes.io/hostname": name},
            addresses=(NodeAddress("InternalIP", machine.address),),
            kubelet_version=f"v{machine.running}",
            container_runtime="containerd://2.1.4",
            boot_id=f"boot-{machine.boots}",
        )
        self.pki.issue(machine, plane=plane)
        if plane:
            machine.manifests = machine.static_pods_of(machine.running)
            machine.components = dict(machine.manifests)
            machine.etcd.live = self.planes()[0].etcd.live or Data("original")
            machine.etcd.member_id = self.members.add(name, machine.etcd.peer)
            for each in STATIC_PODS:
                self.add_pod("kube-system", f"{each}-{name}", name, mirror=True)

    def remove_node(self, name):
        super().remove_node(name)
        if name in self.machines:
            self.spares[name] = self.machines.pop(name)
        for pod in [pod for pod in self.pods.values() if pod.node == name]:
            self.remove_pod(pod.key)

    def _record(self, change):
        if isinstance(change, PodChange) and change.gone and PROBE_LABEL not in change.pod.labels:
            self.diary.append(f"end {change.pod.key}")
        super()._record(change)

    def _become_ready(self, pod):
        host = self.machines.get(self.pods.get(pod.key, pod).node)
        if host and (why := host.faults.get("sandbox")):
            self.warnings[pod.uid] = f"Failed to create pod sandbox: {why}"
            self.after(10.0, lambda: self._become_ready(pod) if pod.key in self.pods else None)
        else:
            super()._become_ready(pod)

    def _schedule(self, pod):
        super()._schedule(pod)
        if self.pods[pod.key].node:
            self.diary.append(f"start {pod.key}")

    def add_applications(self):
        """A service with a PDB, a stateful set, and a DaemonSet."""
        workers = [name for name, machine in self.machines.items() if not machine.plane] or list(self.machines)
        self.add_controller("ReplicaSet", "default", "web", 4, on=workers)
        self.add_controller("StatefulSet", "default", "db", 2, on=workers)
        self.add_controller("DaemonSet", "kube-system", "proxy", 0)
        self.add_budget("default", "web", max_unavailable=1, app="web")
        self.pass_time(1)

    # ---- clients --- ------------------------------------------------------------------------------------------------

    def reader(self):
        return FakeSiteView(self)

    def writer(self, life=None):
        return FakeSiteHands(self, life or Life())

    def host(self, name):
        return self.machines.get(name) or self.spares[name]

    def machine_of(self, node):
        """Return the host with a node's name, or at its SSH destination. Nothing responds anywhere else."""
        destination = parse_destination(destination_of(node))
        names = (node.name, destination.alias if destination else "")
        for machine in (*self.machines.values(), *self.spares.values()):
            if (machine.name in names or machine.address in names) and not self.blocks_ssh:
                return machine
        stranger = FakeMachine(self, node.name, node.name, "1.36.3")
        stranger.on = False
        return stranger

    def host_of(self, machine, life):
        """A host, for one process."""
        return FakeHost(self, machine, life)

    # ---- queries ----- ----------------------------------------------------------------------------------------------

    def planes(self):
        return [m for m in self.machines.values() if m.plane]

    def configuration(self):
        """kubeadm's ClusterConfiguration."""
        return with_version(self.stored, f"v{self.kubernetes}") if self.configured else ""

    def configure(self, patch):
        """As `kubectl patch` of kubeadm's ConfigMap: rc, stdout, stderr."""
        self.stored = json.loads(patch)["data"]["ClusterConfiguration"]
        self.kubernetes = yaml.load(self.stored, SAFE_LOADER)["kubernetesVersion"].removeprefix("v")
        return 0, b"", b""

    def emulated(self, component):
        """The version that kubeadm's configuration has a component emulate, or ""."""
        section = {"kube-apiserver": "apiServer", "kube-controller-manager": "controllerManager"}
        found = yaml.load(self.stored, SAFE_LOADER).get(section.get(component, component.removeprefix("kube-")), {})
        return next((a["value"] for a in found.get("extraArgs", ()) if a["name"] == "emulated-version"), "")

    def serves(self):
        """Whether an API server answers the operator."""
        return any(machine.reachable and machine.serves() for machine in self.machines.values())

    def etcd_serves(self):
        """Whether most members have a process. Use `gone` to take an API server down with a member's restart."""
        started = [m.etcd.member_id for m in self.machines.values() if m.on and "etcd" in m.components]
        return bool(self.external) or self.members.have_quorum(started)

    def broke(self, where):
        """Return whether a read fails there, and use up one failure."""
        self.breaks[where] -= (left := self.breaks[where]) > 0
        return left > 0

    def facts(self, node):
        """Return the facts of the node's host."""
        return host_facts(self.reader(), node)

    def evictable(self, node):
        """Pods that a drain moves, and that do not come back in spite of the cordon."""
        pods = [p for p in self.pods.values() if p.node == node and not p.mirror]
        pods = [p for p in pods if not any(toleration.covers(CORDON) for toleration in p.tolerations)]
        return [p.key for p in pods if not (p.controller and p.controller.kind == "DaemonSet")]

    def standing(self):
        """Return everything that an upgrade affects: hosts, cordons, configuration, and each owner's ready pods."""
        hosts = {
            name: (
                {each: (p.version, p.held, p.state) for each, p in m.packages.items()},
                dict(sorted(m.files.items())),
                (m.manifests, m.components),
                (m.running, m.replaced, m.settings, m.unfinished),
                sorted(m.left),
                self.nodes[name].kubelet_version,
            )
            for name, m in self.machines.items()
        }
        owners = {c.owner.name: sum(p.ready for p in self.controlled(c)) for c in self.controllers()}
        return hosts, self.cordons(), self.kubernetes, owners

    # ---- etcd, and where its backups go -----------------------------------------------------------------------------

    def use_external_etcd(self, servers, clients=()):
        """Move etcd to other machines. These control plane nodes have a client and can reach it."""
        self.external, self.clients = servers, clients
        for machine in self.planes():
            machine.manifests.pop("etcd")
            machine.components.pop("etcd")

    def snapshot(self, machine, data=None):
        """Return a snapshot of the running member on a host, or of a data directory that is not in use."""
        if data is None:
            alarms = tuple(each["alarm"] for each in self.alarms)
            data = Data("", self.revision, alarms, (self.kubernetes, self.stored), self.records.stored)
        self.configurations[data.revision], self.records_at[data.revision] = data.configuration, data.records
        configuration = (
            with_version(data.configuration[1], f"v{data.configuration[0]}") if self.backs_up_configuration else ""
        )
        return snapshot_of(machine.name, data.revision, data.alarms, configuration)

    def destination(self, url, node, life):
        """Return a bucket on loopback, or a local directory. One on a node is unavailable while the node is down."""
        found = _ON_A_NODE.fullmatch(url)
        if found is None:
            store = open_store(url, resolve_host=None)
            return store if url.startswith("s3://") else FakeStore(self, life, Path(store.url), store.url)
        name = node if found[1] == "node" else found[1]
        directory = self.kept.parent / "hosts" / name / found[2][1:]
        return FakeStore(self, life, directory, url, self.machines[name])

    # ---- hooks ------------------------------------------------------------------------------------------------------

    def hook(self, argv, where, life):
        """Run one of the operator's hooks. Return rc, stdout and stderr."""
        with self.lock:
            life.effect(("hook", where, *argv[1:]), lambda: self.hooks.append((where, tuple(argv))))
        return self.hook_rc, b"", b"not today\n" if self.hook_rc else b""

    # ---- time -------------------------------------------------------------------------------------------------------

    def wait_for_api(self):
        """Wait until an API server responds, as the real client retries.

        Raises:
            ApiUnreachable: None responds before the timeout.
        """
        with self.lock:
            self.catch_up()
            end = self.clock.wall() + API_PATIENCE_S
            while not self.serves():
                if self.clock.wall() >= end:
                    raise ApiUnreachable("no answer", remedy="wait")
                back = min((m.back_at("kube-apiserver") for m in self.planes()), default=end)
                self._wait(back if back > self.clock.wall() else end, end)

    def wait_for_host(self, machine, until, on_unreachable=None):
        """Wait until a host can be reached.

        Raises:
            HostUnreachable: It stays unreachable.
        """
        with self.lock:
            self.catch_up()
            while not machine.reachable:
                err = HostUnreachable(f"{machine.name}: no connection", remedy="check that it is up")
                if self.clock.wall() >= until:
                    raise err
                if on_unreachable:
                    on_unreachable(err, until - self.clock.wall())
                self._wait(until, until)

    def wait_for_errand(self, errand):
        """Wait for the next event, unless it has already finished."""
        with self.lock:
            self.catch_up()
            if errand.state == "running":
                self._wait(self.next_at(), self.next_at())

    def _wait(self, moment, end):
        """Advance the clock to a moment, or to the first event before it."""
        happens = self.next_at()
        moment = min(each for each in (moment, end, happens) if each is not None)
        self.pass_time(max(0.0, moment - self.clock.wall()))


class FakeSiteView(FakeView):
    """Reads a cluster and its hosts. With a `session`, it saves the node list, as the real client does."""

    session = None

    def __init__(self, site, *life):
        super().__init__(site, *life)
        self._site = site
        self._life = life[0] if life else Life()
        self.machines = NodeHosts(lambda node: site.host_of(site.machine_of(node), self._life), site.clock, site.kept)

    def _asked(self, what, of=""):
        self._life.check()
        self._site.wait_for_api()
        return super()._asked(what, of)

    def nodes(self, selector=""):
        nodes = super().nodes(selector)
        if self.session and not selector:
            save_nodes(self.session, nodes)
        return nodes

    def _machine(self, node):
        return self._site.machines.get(node) or self.machines.machine(self, node).machine

    def ask(self, node, query, *words, stdin=None):
        self._life.check()
        return self.machines.ask(self.machines.machine(self, node), node, query, words, stdin)

    def layout(self, node):
        self._life.check()
        return self.machines.layouts.of(self.machines.machine(self, node))

    def job_status(self, node, errand):
        self._life.check()
        machine = self._machine(node)
        self._site.wait_for_host(machine, self._site.clock.wall() + HOST_RETRY_TIMEOUT_S)
        with self._site.lock:
            found = machine.errands.get((errand.plan, errand.step))
            return JobStatus(found.state, found.rc if found.state == "ended" else -1) if found else JobStatus("absent")

    def kubelet_lease(self, node):
        with self._asked("heartbeat", node):
            site = self._site
            at = site.machines[node].heartbeat_at() + site.ahead_s - site.lagging_s.get(node, 0.0)
            return LeaseRenewal(at, site.clock.wall() + site.ahead_s)

    def ask_whether_up(self, node):
        self._life.check()
        self._site.catch_up()
        machine = self._machine(node)
        return Answer(machine.reachable, f"{node} {'runs commands' if machine.reachable else 'cannot be reached'}")

    def ask_kubelet(self, node):
        with self._asked("kubelet", node):
            machine = self._site.machines[node]
            return Answer(machine.reachable, f"its kubelet {'responds' if machine.reachable else 'did not respond'}")

    def kubelet_failure(self, node):
        with self._asked("kubelet", node):
            machine = self._site.machines[node]
            if machine.reachable and (why := machine.faults.get("tls")):
                return f"error trying to reach service: {why}"
            blocked = not machine.reachable or machine.faults.get("network") == "firewall"
            dialed = f"dial tcp {machine.address}:10250: connect: no route to host"
            if machine.suffix:  # k3s and RKE2 have a tunnel
                dialed = f"proxy error from 127.0.0.1:6443 while dialing {machine.address}:10250, code 502"
            return f"cannot reach the kubelet of {node}: error trying to reach service: {dialed}" if blocked else ""

    def running_pods(self, node):
        with self._asked("running_pods", node):
            return (*(p.key for p in self._site.pods.values() if p.node == node), *self._site.machines[node].old_pods)

    def leader_lease(self, component):
        with self._asked("leads", component):
            site = self._site
            if not site.elects:
                return None
            plane = next((m for m in site.planes() if component in m.components), site.planes()[0])
            at = plane.led_at(component) + site.ahead_s - site.lagging_s.get(plane.name, 0.0)
            return LeaseRenewal(at, site.clock.wall() + site.ahead_s)

    def ping_api(self):
        self._life.check()
        with self._site.lock:
            self._site.catch_up()
            if self._site.broke("here") or self._site.down or not self._site.serves():
                raise ApiUnreachable("the endpoint hung up", remedy="wait")

    def kubeadm_configuration(self):
        with self._asked("configuration"):
            return self._site.configuration()

    def deprecated_apis_in_use(self):
        with self._asked("deprecated"):
            return self._site.deprecated_requests

    def component_configuration(self, component):
        with self._asked(component):
            return yaml.safe_dump(KUBELET_CONFIGURATION) if component == "kubelet" else ""

    def object_counts(self):
        with self._asked("stored"):
            return {}

    def field_manager_uses(self, versions):
        with self._asked("written"):
            assert all(version.count("/") in (1, 2) for version in versions)
            return ()

    def local_file(self, name):
        path = self._site.kept / name
        return path if path.is_file() else None

    def local_path(self, name):
        return self._site.kept / name

    def read_store(self, url, node, open_store):
        return ReadOnlyView(self._site.destination(url, node, self._life))


class FakeSiteHands(FakeSiteView, FakeHands):
    """Changes a cluster and its hosts, in the `life` of one process."""

    def cordon(self, node, record):
        stored = super().cordon(node, record)
        self._site.rules.look()
        return stored

    def uncordon(self, node):
        self._site.rules.uncordons(self._site.nodes[node.name])
        return super().uncordon(node)

    def host(self, node):
        self.machines.invalidate_cache(node)
        return self.machines.machine(self, node)

    def recording(self, *_):
        return nullcontext()

    def probes(self):
        return SiteProbes(self._site, self, self._life)

    def records(self):
        return self._site.records

    def reload_credentials(self):
        pass

    def objects(self):
        return SiteObjects(self._site, self._life)

    def chosen_context(self):
        return None

    def this_machine(self, env):
        return FakeHere(self._site, self._life)

    def run_to_completion(
        self,
        node,
        argv,
        errand,
        *,
        timeout_s,
        restart=False,
        report_earlier_failure=False,
        on_line=None,
        on_unreachable=None,
    ):
        machine = self._machine(node)
        end = self._site.clock.wall() + timeout_s
        self.machines.invalidate_cache(node)
        self._life.check()
        self._site.wait_for_host(machine, end, on_unreachable)
        try:
            found = self._started(
                machine, tuple(argv), errand, timeout_s, again=restart, report_earlier_failure=report_earlier_failure
            )
            self._followed(machine, found, end, on_line, on_unreachable)
        finally:
            self.machines.invalidate_cache(node)
        if found.state == "late":
            raise CommandTimedOut(f"{node}: timed out and was killed", remedy="look there")
        if found.state == "vanished":
            raise CommandVanished(f"{node}: it is gone and left no result: the host went down", remedy="look there")
        if report_earlier_failure and found.rc:
            del machine.errands[errand.plan, errand.step]
        return Completed(tuple(argv), found.rc, found.text(error=False), found.text(error=True), 1.0)

    def _started(self, machine, argv, errand, timeout_s, *, again, report_earlier_failure):
        key = (errand.plan, errand.step)
        with self._site.lock:
            found = machine.errands.get(key)
            ended = found and found.state == "ended"
            if (
                found
                and not report_earlier_failure
                and (found.state in ("late", "vanished") or (ended and (found.rc or again)))
            ):
                found = None
            if found is None:
                work = (key, argv, timeout_s)
                self._life.effect(("start", machine.name, errand.step), lambda: machine.start(*work))
            elif found.argv != argv:
                raise Refused(f"{machine.name}: {errand.step} belongs to a different command", remedy="look there")
            return machine.errands[key]

    def _followed(self, machine, errand, end, on_line, on_unreachable):
        reported = 0
        while True:
            self._life.check()
            self._site.wait_for_host(machine, end, on_unreachable)
            for _, line in errand.lines[reported:] if on_line else ():
                on_line(line)
            reported = len(errand.lines)
            if errand.state != "running":
                return
            self._site.wait_for_errand(errand)

    def download(self, node, path, name, *, timeout_s, verify_checksum=True):
        local = self._site.kept / name
        for directory in (self._site.kept, local.parent):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.machines.machine(self, node).fetch(path, local, timeout_s=timeout_s, verify_checksum=verify_checksum)
        return local

    def store(self, url, node, open_store):
        return self._site.destination(url, node, self._life)


class FakeHost:
    """A host's commands and files. Each change is an effect of the process."""

    def __init__(self, site, machine, life):
        self._site = site
        self.machine = machine
        self._life = life
        self.name = machine.name

    def close(self):
        pass

    def run(
        self, argv, *, timeout_s, stdin=b"", sudo=True, repeatable=False, private=False, stdout_to=None, on_line=None,
        checksummed=False, label="",
    ):  # fmt: skip
        argv = unchained(argv)
        with self._reached():
            query = next((q for q in DEFINED if argv[2:3] == [q.script]), None)
            if argv[0] == "env":
                rc, out, err = self._site.hook(argv, self.name, self._life)
            elif argv[0].endswith("kubectl") and "kubeadm-config" in argv:
                rc, out, err = self._life.effect(("configure", self.name), lambda: self._site.configure(stdin))
            elif query and self.machine.query_s.get(query.name, 0.0) > timeout_s:
                raise CommandTimedOut(f"{self.name}: {query.name} timed out and was killed", remedy="look there")
            elif query:
                rc, out, err = 0, self._answer(query, argv[4:], stdin).encode(), b""
            else:
                what = self._name_of(argv)
                self._site.arguments += argv[4:]
                effect = (what, *named(argv)["arguments"]) if what == "etcdctl" else (what, self.name)
                if private:
                    self.machine.private.append(what)
                rc, out, err = self._life.effect(effect, lambda: self.machine.carry_out(argv, stdin))
        return Completed(tuple(argv), rc, out, err, 0.1, private=private, label=label)

    def _name_of(self, argv):
        """Return the name of a command's effect."""
        if handler := self.machine.handler_of(argv):
            return handler.__name__
        return SHORT.get(argv[2], "sh") if argv[0] == "sh" else argv[0]

    def _answer(self, query, words, stdin):
        now = self._site.clock.wall()
        lasting = query in (queries.API, queries.ENDPOINT) and float(words[0]) > 0
        # Observation starts right after a probe, but another observer may already have advanced the clock.
        since = min(now, self._site.last_asked) if lasting else now
        if not lasting:
            self._site.last_asked = now
        self.machine.looks[query.name] += 1
        return answer(self.machine, query, words, since, stdin)

    def read(self, path, *, timeout_s):
        with self._reached():
            if path not in self.machine.files:
                raise HostFileMissing(f"{self.name}: there is no file {path}", remedy=f"look for it: ls -l {path}")
            return self.machine.files[path]

    def write(self, path, data, *, mode, owner, timeout_s):
        def put():
            self.machine.files[path], self.machine.modes[path] = data, (mode, owner)

        with self._reached():
            if not self.machine.free_bytes:
                raise HostError(f"{self.name}: cannot write {path}: {NO_SPACE}", remedy="free some space")
            self._life.effect(("write", self.name, path), put)

    def fetch(self, path, local, *, timeout_s, verify_checksum=True):
        contents = self.read(path, timeout_s=timeout_s)
        with self._reached():
            # A crash point. The cluster does not change, so a test would not see this effect twice.
            self._life._reach("effect", lambda: local.write_bytes(contents))
        local.chmod(0o600)
        return hashlib.sha256(contents).hexdigest() if verify_checksum else ""

    def send(self, local, path, *, mode, owner, timeout_s):
        contents = local.read_bytes()
        self.write(path, contents, mode=mode, owner=owner, timeout_s=timeout_s)
        return hashlib.sha256(contents).hexdigest()

    @contextmanager
    def _reached(self):
        """Nothing else happens in the meantime."""
        self._life.check()
        with self._site.lock:
            self._site.wait_for_host(self.machine, self._site.clock.wall() + HOST_RETRY_TIMEOUT_S)
            yield


class FakeHere:
    """The operator's own machine, on which hooks run."""

    name = "laptop"

    def __init__(self, site, life):
        self._site = site
        self._life = life

    def run(self, argv, *, timeout_s, sudo=True, stdin=b"", label=""):
        if command := self._site.operator_commands.get(argv[-1]):
            output = self._life.effect((argv[-1], self.name), lambda: command(stdin))
            return Completed(tuple(argv), 0, output or b"", b"", 1.0)
        rc, out, err = self._site.hook(argv, self.name, self._life)
        return Completed(tuple(argv), rc, out, err, 1.0, label=label)


class FakeStore:
    """A backup destination. Each change is an effect of the process.

    Args:
        directory: The directory that backs it.
        url: Its URL, for display.
        machine: The host that it is on, None for this machine.
    """

    def __init__(self, site, life, directory, url, machine=None):
        self.url = url
        self._site = site
        self._life = life
        self._directory = directory
        self._real = DirectoryStore(directory)
        self._machine = machine

    def list_files(self):
        self._reach()
        return self._real.list_files()

    def get(self, name, target, *, limit_bytes=None):
        self._reach()
        self._real.get(name, target, limit_bytes=limit_bytes)

    def get_bytes(self, name, limit_bytes=1 << 20):
        self._reach(name, self._site.unreadable_files)
        return self._real.get_bytes(name, limit_bytes)

    def put(self, source, name, sha256):
        self._put(name, source.read_bytes(), lambda: self._real.put(source, name, sha256))

    def put_bytes(self, content, name):
        self._put(name, content, lambda: self._real.put_bytes(content, name))

    def remove(self, name):
        self._reach(name, self._site.locked_files)
        self._life.effect(("remove", self.url, name), lambda: self._real.remove(name))

    def free_bytes(self):
        self._reach()
        return 0 if self.url in self._site.full else self._real.free_bytes()

    def tidy(self, older_than_s, now):
        self._reach()
        return self._life.effect(("tidy", self.url), lambda: self._real.tidy(older_than_s, now))

    def _put(self, name, content, put):
        """A crash halfway leaves a partial file under another name."""
        self._reach()
        if self.url in self._site.full:
            needed = f"{name} needs {len(content)} bytes, and 0 are free"
            raise StoreError(f"{self.url}: {needed}", remedy=f"make room: df -h {self.url}")
        half = self._directory / part_name(name)
        if self._directory.is_dir():
            self._life._reach("effect", lambda: half.write_bytes(content[: len(content) // 2]))
        self._life.effect(("store", self.url, name), lambda: (half.is_file() and half.unlink(), put()))

    def _reach(self, name="", refused=()):
        self._life.check()
        if any(fnmatch(name, pattern) for pattern in refused):
            raise StoreError(f"{self.url}: {name} is refused", remedy="ask the store's owner")
        if self._machine:
            self._site.wait_for_host(self._machine, self._site.clock.wall() + HOST_RETRY_TIMEOUT_S)

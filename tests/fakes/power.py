"""A cluster in memory whose hosts stop and start, for command lines. The lab tests the real scripts."""

import contextlib
import json
from dataclasses import dataclass, field, replace
from types import SimpleNamespace

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.inventory import save_nodes
from orchestrator.cluster.unfinished.facts import STATES
from orchestrator.commands.cluster.order import STOPPED
from orchestrator.engine.host import Completed
from orchestrator.errors import ApiForbidden, HostUnreachable
from orchestrator.kube.model import Answer, LeaseRenewal, NodeAddress, Toleration
from orchestrator.operations import App
from tests.fakes.cluster import FakeCluster, FakeHands
from tests.fakes.crash import Life
from tests.fakes.lease import FakeLeases
from tests.fakes.unfinished import states_answer

COMPONENTS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")


@dataclass
class PowerHost:
    """A host. `halted` has the pods whose containers do not run."""

    name: str
    static_pods: tuple = ()
    units: tuple = ("kubelet",)
    on: bool = True
    held: set = field(default_factory=set)
    halted: set = field(default_factory=set)
    mounts: list = field(default_factory=list)
    record: str = ""
    clock_s: float = 0.0  # how far its clock is ahead
    certificate: str = ""
    client: str = "ctr"
    powers_off: bool = False
    swap: str = ""  # comes back with a boot, and keeps the kubelet from starting
    api_server_log: str = ""  # its API server exits with this log
    container: bool = False
    own_boot_id: bool = False  # of a container


class PowerCluster(FakeCluster):
    """Has a scheduler that respects the taint of a stop. `diary` lists what stopped and started, in order."""

    def __init__(self, clock, planes=1, workers=2):
        super().__init__(clock)
        self.diary, self.hosts, self.update_refusal = [], {}, ""
        self.alarms = []  # of etcd, by their numbers
        names = [*(f"cp-{n + 1}" for n in range(planes)), *(f"worker-{n + 1}" for n in range(workers))]
        for number, name in enumerate(names):
            plane = number < planes
            self.hosts[name] = PowerHost(name, COMPONENTS if plane else ())
            self.add_node(
                name,
                roles=("control-plane",) if plane else (),
                addresses=(NodeAddress("InternalIP", f"198.18.0.{number + 2}"),),
                labels={"kubernetes.io/hostname": name},
                container_runtime="containerd://2.1.4",
            )

    def running(self, host):
        """The pods whose containers run on a host. Each has one, whose ID is the pod's key."""
        static = [f"kube-system/{name}-{host.name}" for name in host.static_pods]
        pods = [pod.key for pod in self.pods.values() if pod.node == host.name and not pod.finished]
        return [key for key in (*static, *pods) if host.on and key not in host.halted]

    def serves(self):
        def having(component):
            hosts = [host for host in self.hosts.values() if component in (*host.static_pods, *host.units)]
            pods = {key for host in hosts for key in self.running(host)}
            units = [host.on and component in host.units and component not in host.held for host in hosts]
            return sum(units) + sum(f"kube-system/{component}-{host.name}" in pods for host in hosts), len(hosts)

        (members, of), (servers, _) = having("etcd"), having("kube-apiserver")
        return servers > 0 and members > of // 2

    def power(self, *names, on):
        for host in (self.hosts[name] for name in names or self.hosts):
            host.on, host.powers_off = on, False
        self.down = not self.serves()

    def halt(self, host, units, _patience, *containers):
        keys = [container.rpartition("=")[0] for container in containers]
        host.held |= set(units.split())
        host.halted |= set(keys)
        self.diary += [f"end {what}" for what in (*(f"{unit} {host.name}" for unit in units.split()), *keys)]

    def wake(self, host, units):
        host.held -= set(units.split())
        host.halted = set() if "kubelet" not in host.held else host.halted
        self.diary += [f"start {unit} {host.name}" for unit in units.split()]

    def remove_pod(self, key):
        self.diary.append(f"end {key}")
        super().remove_pod(key)

    def _schedule(self, pod):
        """A node whose host is off still counts as Ready, as it does for a while after a start."""

        def tolerated(node):
            taints = (taint for taint in node.taints if taint.key == STOPPED.key)
            return all(any(toleration.covers(taint) for toleration in pod.tolerations) for taint in taints)

        nodes = self.nodes
        allowed = {
            name: node
            for name, node in nodes.items()
            if not node.control_plane and tolerated(node) and pod.node_selector.items() <= node.labels.items()
        }
        if allowed:
            self.nodes = allowed
            super()._schedule(pod)
            self.nodes = nodes
            self.diary.append(f"start {pod.key}")


def _section(heading, *lines):
    return f"@@{heading}\n" + "".join(f" {line}\n" for text in lines for line in text.splitlines())


class PowerWriter(FakeHands):
    """The API and the hosts. It also fakes the generic object client, and the commands on hosts."""

    def __init__(self, cluster, life, session):
        super().__init__(cluster, life)
        self._session = session

    def nodes(self, selector=""):
        save_nodes(self._session, nodes := super().nodes(selector))
        return nodes

    def ping_api(self):
        self._asked("ping")

    def kubelet_lease(self, node):
        now, host = self._cluster.wall(), self._cluster.hosts[node]
        return None if "kubelet" in host.held or host.swap else LeaseRenewal(now, now)

    def leader_lease(self, component):
        return None

    def recording(self, *_):
        return contextlib.nullcontext()

    def objects(self):
        return self

    def layout(self, node):
        return HostLayout(container=self._reach(node).container)

    def found(self, path):
        return {"spec": {}} if "/pods/" in path else None

    def merge(self, path, body):
        self._asked("merge", path)

    def write(self, path, manifest, **_):
        if self._cluster.update_refusal:
            raise ApiForbidden(self._cluster.update_refusal, remedy="ask", status=403)
        *_, namespace, _, name = path.split("/")
        added = tuple(Toleration(**each) for each in manifest["spec"]["tolerations"])
        self._life.effect(
            ("tolerate", name), lambda: self._cluster.change_pod(f"{namespace}/{name}", tolerations=added)
        )

    def ask_whether_up(self, node):
        self._cluster.catch_up()
        return Answer(self._cluster.hosts[node.rpartition("@")[2]].on, f"{node}: no route to host")

    def _reach(self, node):
        self._life.check()
        if not (answer := self.ask_whether_up(node)).alive:
            raise HostUnreachable(answer.text, remedy="check the host")
        return self._cluster.hosts[node.rpartition("@")[2]]

    def ask(self, node, query, *words):
        host = self._reach(node)
        if query is STATES:
            return states_answer(stopped=bool(host.held), manifests=host.static_pods)
        with self._cluster.lock:
            return "".join(getattr(self, f"_{query.name.removeprefix('power-').replace('-', '_')}")(host, *words))

    def _boot_id(self, host):
        yield _section("mounted") if host.own_boot_id else ""

    def _etcd(self, host):
        yield _section("members", json.dumps({"members": [{"ID": 10, "name": host.name}]}))
        yield _section("alarms", json.dumps({"alarms": [{"memberID": 10, "alarm": n} for n in self._cluster.alarms]}))

    def _services(self, host):
        yield _section("hostname", host.name)
        yield _section("addresses", self._cluster.nodes[host.name].internal_ip)
        yield from (_section(f"manifest {name}") for name in host.static_pods)
        yield from (_section(f"service {unit} {unit}", "UnitFileState=enabled") for unit in host.units)

    def _readiness(self, host):
        yield _section("kubelet", "kubelet") + _section("swap", host.swap)

    def _api(self, host, _seconds):
        if host.api_server_log:
            yield _section("broken readyz", "refused") + _section("crashed kube-apiserver", host.api_server_log)
            return
        ready = _section("version", json.dumps({"gitVersion": "v1.34.3"}))
        yield ready if self._cluster.serves() else _section("broken readyz", "connection refused")

    def _notes(self, host, _file):
        yield _section("record", host.record) if host.record else ""
        yield _section("clock", f"{self._cluster.wall() + host.clock_s:.0f}")
        yield _section("powers-off") if host.powers_off else ""
        yield _section("certificate /etc/kubernetes/pki/apiserver.crt", host.certificate)

    def _activity(self, host, units, *pods):
        running = self._cluster.running(host)
        for unit in units.split():
            yield _section(f"unit {unit}", "inactive" if unit in host.held else "activating" if host.swap else "active")
            yield _section(f"logged {unit}", "running with swap on is not supported") if host.swap else ""
            yield _section(f"held {unit}") if unit in host.held else ""
        yield _section("client", host.client) + _section("containers", *running) + _section("mounts", *host.mounts)
        yield from (_section(f"pod {pod}", *{pod} & {*running}) for pod in pods)
        yield _section("end")

    def host(self, node):
        def run(argv, stdin=b"", **_):
            host = self._reach(node)
            with self._cluster.lock:
                name, change = self._command(host, argv, stdin)
                try:
                    self._life.effect((name, node), change)
                finally:
                    self._cluster.down = not self._cluster.serves()
            return Completed(tuple(argv), 0, b"", b"", 0.0)

        return SimpleNamespace(name=node, run=run)

    def _command(self, host, argv, stdin):
        cluster, text = self._cluster, " ".join(argv[:3])

        def note(what, **changes):
            return what, lambda: (vars(host).update(changes), cluster.diary.append(f"{what} {host.name}"))

        commands = {
            'end_container "${container': ("halt", lambda: cluster.halt(host, *argv[4:])),
            'do release "$unit"': ("wake", lambda: cluster.wake(host, *argv[4:])),
            "umount --lazy": note("unmount", mounts=[]),
            "systemctl poweroff": note("poweroff", powers_off=True),
            "cat >": note("record", record=stdin.decode()),
            "rm -f": note("forget", record=""),
            "sync": note("sync"),
        }
        return next(command for words, command in commands.items() if words in text)


class PowerApp(App):
    """Runs commands on a `PowerCluster`."""

    def __init__(self, cluster, life, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.clock, self._cluster = cluster.clock, cluster
        choice = SimpleNamespace(context="prod", files=())
        self.session = SimpleNamespace(server="https://cp-1:6443", ca_sha256="ca-of-prod", choice=choice)
        self.read_only = self.writer = PowerWriter(cluster, life or Life(), self.session)
        self.machines = SimpleNamespace(add_nodes=lambda _: None, places=dict)
        self.settings = replace(self.settings, owner="ann@laptop")

    def check_not_locked(self):
        pass

    def use_cluster_of_run(self, run):
        self.origin = run

    def _lock(self, plan):
        return FakeLeases(self.clock)

    def _hold_api_lock_too(self, plan, run):
        return contextlib.nullcontext()

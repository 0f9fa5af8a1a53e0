"""One host of a cluster in memory: its packages, sources, static pods and kubelet, and commands that outlast a process.

Commands run in stages on the cluster's clock. A power loss between two stages keeps what was done so far.
"""

import io
import json
import re
from collections import Counter
from dataclasses import dataclass, field
from functools import cached_property, lru_cache

from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.cluster.facts.packages import KUBERNETES_BINARIES
from orchestrator.commands.upgrade.proxy_steps import SET_PROXY_SERVER
from orchestrator.commands.upgrade.rollback.steps import RESTORE_STATIC_PODS
from orchestrator.commands.upgrade.steps import RUN_KUBEADM, WITH_DETOUR
from orchestrator.errors import CommandTimedOut
from orchestrator.maintenance.backups.drill.compare_keys import _COUNT_KEYS
from orchestrator.maintenance.backups.drill.temporary_server import _MAKE_DIRECTORY
from orchestrator.maintenance.backups.format.snapshot import examine
from orchestrator.maintenance.backups.recovery_set import DEFAULT_PKI
from orchestrator.maintenance.backups.snapshot_steps import _SAVE
from orchestrator.maintenance.backups.steps import _COLLECT
from orchestrator.maintenance.nodes.updates.command_steps import RUN_USER_COMMAND
from orchestrator.maintenance.nodes.updates.package_steps import FETCH, FETCH_AND_INSTALL
from orchestrator.maintenance.nodes.updates.package_steps import INSTALL as INSTALL_UPDATES
from orchestrator.maintenance.nodes.updates.reboot_steps import REBOOT_COMMAND
from orchestrator.maintenance.run_steps import CLEAR
from tests.fakes import apt_scripts, boltfiles, recoverysets
from tests.fakes.apt_scripts import INSTALL, INSTALL_AND_RESTART, INSTALL_KUBELET, SET_REPOSITORY
from tests.fakes.disk import with_flipped_bit
from tests.fakes.hostupdates import FakeSystem
from tests.fakes.rollbacks import restore_static_pods
from tests.fakes.scripts import named, unchained
from tests.fakes.site_address import AddressOnHost
from tests.fakes.site_containerd import ContainerdOnHost
from tests.fakes.site_edits import ENDPOINT, EditsOnHost
from tests.fakes.site_etcd import EtcdOnHost
from tests.fakes.site_joining import JoiningOnHost
from tests.fakes.site_own_api import OwnApiOnHost
from tests.fakes.site_parts import ScriptFailed
from tests.fakes.site_pki import PkiOnHost
from tests.fakes.site_power import PowerOnHost
from tests.fakes.site_probes import ProbesOnHost
from tests.fakes.site_rebuild import RebuildOnHost
from tests.fakes.site_signing_keys import SigningKeysOnHost
from tests.fakes.site_units import UnitsOnHost
from tests.fakes.static_pods import static_pod

LIST = "/etc/apt/sources.list.d/kubernetes.list"
LEFT = "/var/lib/orchestrator"
MANIFESTS = "/etc/kubernetes/manifests"
#: The minor in the URL of a repository that is used.
NAMED = re.compile(rb"(?m)(?<=:/v)\d+\.\d+(?=/deb/)")
#: Minor -> etcd of its kubeadm.
ETCD = {
    **{f"1.{minor}": "3.5.9-0" for minor in range(20, 33)},
    "1.33": "3.5.21-0",
    "1.34": "3.6.5-0",
    "1.35": "3.6.5-0",
    "1.36": "3.6.8-0",
    "1.37": "3.7.0-0",
    "1.38": "3.7.1-0",
}
#: Minor -> versions.
OFFERS = {"1.36": ("1.36.3",), "1.37": ("1.37.2",), "1.38": ("1.38.1",)}
#: A kubelet that starts with a new minor version restarts its static pods after this delay, for this long.
RESTARTS_AFTER_S, RESTARTS_FOR_S = 3.0, 5.0
#: After API downtime, clients watch pods again after this delay.
DEAF_FOR_S = 20.0
#: Fault -> exit code and standard error of a kubeadm that fails after it has replaced the manifests.
_LATE_KUBEADM_FAILURES = {
    "fails late": (1, ["error: error execution phase kubelet-config"]),
    "output lost": (1, []),  # to a full disk
    "killed late": (137, ["\t[WARNING ContainerRuntimeVersion]: You must update your container runtime", "Killed"]),
}
_HEALTH_JOB_TIMED_OUT = (
    '\t[ERROR CreateJob]: Job "upgrade-health-check-1798796769212" in the namespace "kube-system" did not complete in '
    "15s: no condition of type Complete"
)
#: A leader's Lease expires this long after its last renewal.
LEADS_FOR_S = 15.0
FOLLOWERS = 10
#: Live keys of etcd: the first changes ever made.
KEYS = tuple(f"/registry/pods/default/web-{number}".encode() for number in range(3))
#: The secret in a recovery set.
SECRET = b"-----BEGIN RSA PRIVATE KEY-----"
EVER_S = 86400.0
FREE_BYTES = 90_000_000_000
NO_SPACE = "No space left on device"
#: The handlers of the short scripts that fail on a full disk.
_NEED_SPACE = {"restore_data", "copy_manifest", "add_drop_in", "install_files", "create_stage", "record", "claim"}


def minor_of(version):
    return ".".join(version.split(".")[:2])


def static_of(name, version):
    return ETCD[minor_of(version)] if name == "etcd" else version


@lru_cache(maxsize=4096)
def snapshot_of(node, revision, alarms=(), configuration=""):
    """A snapshot of the member on a node, with etcd at a revision. Alarms are given by their numbers."""
    objects = dict.fromkeys(KEYS if revision else (), b"x")
    if configuration:
        objects[b"/registry/configmaps/kube-system/kubeadm-config"] = boltfiles.config_map(
            ClusterConfiguration=configuration
        )
    keys = boltfiles.Keys()
    keys.main = revision - (len(objects) or len(KEYS))
    for key, value in objects.items():
        keys.put(key, value)
    members = [(b"8e9e05c52164694d", boltfiles.member(name=node, address="198.18.0.11"))]
    rows = [(boltfiles.field(1, boltfiles.MEMBER) + boltfiles.field(2, alarm), b"") for alarm in alarms]
    return boltfiles.snapshot(keys.pairs, members=members, alarm=rows)


@lru_cache(maxsize=64)
def recovery_of(node, without="", ca=""):
    """A recovery set as a host packs it, optionally without one of its files."""
    found = {**recoverysets.texts(node), f"{DEFAULT_PKI}/ca.crt": ca or node, f"{DEFAULT_PKI}/ca.key": SECRET.decode()}
    return recoverysets.archive({path: text for path, text in found.items() if path != without})


def _source_list(version):
    return f"deb http://198.18.0.1:8089/core:/stable:/v{minor_of(version)}/deb/ /\n".encode()


def minors_named(text):
    """The minors of Kubernetes' repositories that a source file names."""
    return [minor.decode() for minor in dict.fromkeys(NAMED.findall(text))]


@dataclass
class FakePackage:
    version: str
    held: bool = True
    state: str = "ok installed"


@dataclass
class FakeErrand:
    """A command that was started. Its state is that of `cluster.protocols.JobStatus`."""

    argv: tuple[str, ...]
    state: str = "running"
    rc: int = -1
    lines: list = field(default_factory=list)

    def say(self, line, *, error=False):
        self.lines.append((error, line))

    def text(self, *, error):
        return "".join(f"{line}\n" for mine, line in self.lines if mine is error).encode()


class FakeMachine:
    """A host.

    Attributes:
        keys: The sections about signing keys in its offers. Without `needed_key`, if it has one, apt refuses them.
        offers: Minor -> versions that its package repository has.
        lacks: Packages that it does not have.
        requested: Lines of its API server's metrics on deprecated APIs.
        ahead_s: How far ahead its clock is.
        lists: Minor -> versions that apt knows from its last update.
        asks_itself: Its kubelet only uses the API server on the same host.
        faults: Faults that last until they are cleared: `registry` is `down` (on a worker),
            `apt` is `refuses`, `lock`, `disk` or `hangs`, `kubeadm` is
            `refuses`, `fails` or `hangs`, `snapshot` is `refuses`, `damaged`, `truncated` or `empty`, `collect` is
            `refuses` or the path of what it does not give, `etcd` is `cut short`, `learner`, `unhealthy`, `differs` or
            `mute` (it reports no members and no hash); `hash` is the revision reported with a hash, None where it
            was compacted; `static pods` are the components that run as they did before; `network` is `firewall` (nobody
            reaches its kubelet and its pods) or `routes` (it reaches no pods of other nodes).
        free_bytes: Free disk space.
        db_size_bytes: The database size that its member reports; 0 for the size of a snapshot.
        unused_db_bytes: How much larger the database is until it is defragmented.
        private: Commands that ran without being recorded.
        data_dir: Of its etcd. `written`: other directory -> when its data of etcd were last written.
        server_flags: Additional flags of its API server.
        ca_sha256: Its CA, if that differs from the site's.
        taught: Command -> a generator like those here.
        answers: Query -> its answer on a host that kubeadm did not make. `suffix`: of its kubelet's version.
        started: How often each errand was started.
        system: The packages of its operating system.
        needs_reboot: It reports that it needs a reboot, until it reboots.
        readiness: The reboot blockers that it reports to `READINESS`, and until when.
        down_s: How long it is off when it reboots; None if it does not come back.
        kept: What kubeadm kept of upgrades: when, version by component, whether it copied etcd's data.
        proxy_server: The API server in kube-proxy's kubeconfig, as this host reads it.
        copied_server_flags: `server_flags` in kubeadm's copies; None for the present ones.
        replaced_manifests: The directory of a rollback -> what it replaced.
        emulates: Component -> the `--emulated-version` of its manifest. `images`: those in the runtime's store.
        failing_health_jobs: How many more times kubeadm's health check Job times out.
        start_delay_s: Component -> how long it takes to respond after its process has started.
        crash_log: The last line that its API server logs before it exits; "" if it stays up.
        missing_binaries: Those that are not installed.
        edits, etcd, joining, pki, power, units: Its other parts; see `HostPart`.
    """

    def __init__(self, site, name, address, version):
        self.site = site
        self.name = name
        self.address = address
        self.asks_itself = False
        self.keys = self.needed_key = ""
        self.offers, self.lacks = dict(OFFERS), set()
        self.ahead_s, self.requested = 0.0, []
        self.lists = {}
        self.faults = {}
        self.free_bytes = FREE_BYTES
        self.db_size_bytes = self.unused_db_bytes = 0
        self.private = []
        self.taught = {}
        self.programs = {}  # the programs for `node run`, by name; each is a generator of pauses
        self.harmless_programs = set()  # the names of those that may run while the node is in service
        self.answers, self.suffix = {}, ""
        self.packages = {each: FakePackage(version) for each in KUBERNETES_BINARIES}
        self.unfinished = ""
        self.files = {LIST: _source_list(version)}
        self.modes = {}
        self.server_flags, self.ca_sha256 = (), ""
        self.data_dir, self.written = "/var/lib/etcd", {}
        self.manifests, self.components = {}, {}
        self.running = self.settings = version
        self.replaced = False
        self.fetched = set()
        self.kept, self.emulates = [], {}
        self.copied_server_flags, self.replaced_manifests = None, {}
        self.proxy_server = ENDPOINT
        self.proxy_restarts = 0
        self.images, self.detours = (), 0
        self.errands = {}
        self.left = set()
        self.started = Counter()
        self.looks, self.query_s = Counter(), {}  # by a query's name: how often it ran, and how long it takes
        self.stale_members = []  # members that only the v3 database of its etcd lists
        self.listed_keys = ""  # what `etcdctl get --keys-only` answers
        self.on, self.cut, self.boots = True, False, 1
        self.needs_reboot, self.down_s = False, 40.0
        self.readiness = ("", float("inf"))
        self.system = FakeSystem()
        self.off_at = 0.0
        self.old_pods = set()
        self.failing_health_jobs = 0
        self.start_delay_s, self.crash_log, self.missing_binaries = {}, "", set()
        self.etcd, self.joining, self.pki = EtcdOnHost(self), JoiningOnHost(self), PkiOnHost(self)
        self.power, self.units, self.rebuild = PowerOnHost(self), UnitsOnHost(self), RebuildOnHost(self)
        self.virtual_ip = AddressOnHost(self)
        self.edits, self.containerd = EditsOnHost(self), ContainerdOnHost(self)
        self._gone = []

    @cached_property
    def parts(self):
        others = (self.edits, self.virtual_ip, OwnApiOnHost(self), SigningKeysOnHost(self), ProbesOnHost(self))
        return (self.etcd, self.joining, self.pki, self.power, self.units, self.rebuild, self.containerd, *others)

    @cached_property
    def part_answers(self):
        return {query: answer for part in self.parts for query, answer in part.answers().items()}

    @cached_property
    def _part_commands(self):
        return {script: handler for part in self.parts for script, handler in part.commands().items()}

    @cached_property
    def _part_jobs(self):
        return {script: handler for part in self.parts for script, handler in part.jobs().items()}

    @property
    def plane(self):
        return any(
            name in self.manifests or name in self.etcd.aside or name in self.units.binaries for name in STATIC_PODS
        )

    @property
    def server(self):
        return self.components.get("kube-apiserver", "")

    @property
    def behaves(self):
        """The version that its API server emulates."""
        return self.emulates.get("kube-apiserver") or self.server

    @property
    def reachable(self):
        return self.on and not self.cut

    def working(self, program):
        """Whether a job of that program is running."""
        return any(e.state == "running" and program in e.argv for e in self.errands.values())

    def heartbeat_at(self):
        """When its kubelet last renewed its Lease."""
        now = self.site.wall()
        if not self.on:
            return self.off_at
        return self.units.kubelet_stopped_at or now - now % 10

    def install_kubernetes(self, version):
        """Install the packages on a fresh host."""
        self.packages = {each: FakePackage(version) for each in KUBERNETES_BINARIES}
        self.running = self.settings = version
        self.files[LIST] = _source_list(version)

    def wipe(self):
        """Leave the host with its packages, but without anything of a node."""
        self.units.stop("kubelet")
        self.manifests, self.components, self.files = {}, {}, {LIST: self.files[LIST]}
        self.etcd.live, self.etcd.aside = None, {}
        self.joining.clean = True
        self.joining.progress.clear()
        self.rebuild.progress.clear()
        self.pki.load()

    # ---- components -------------------------------------------------------------------------------------------------

    @staticmethod
    def static_pods_of(version):
        return {each: static_of(each, version) for each in STATIC_PODS}

    def manifest(self, name, version=None):
        """Return the text of a static pod's manifest."""
        version = version or self.manifests[name]
        tag = version if name == "etcd" else f"v{version}"
        flags = {
            "kube-apiserver": (f"--advertise-address={self.address}", *self.server_flags),
            "kube-controller-manager": (f"--cluster-name={self.site.cluster_name}",),
            "etcd": (f"--data-dir={self.data_dir}",),
        }.get(name, ())
        flags += (f"--emulated-version={self.emulates[name]}",) if self.emulates.get(name) else ()
        flags += self.edits.flags.get(name, ())
        mounts = (self.data_dir,) if name == "etcd" else ()
        return static_pod(name, *flags, image=f"registry.k8s.io/{name}:{tag}", mounts=mounts).rstrip("\n")

    def start_component(self, name):
        """Start the process of a service, or of a static pod if the kubelet runs. It may exit again at once."""
        startable = {**self.manifests, **self.units.binaries} if self.units.runs("kubelet") else self.units.binaries
        if name in self.components or name not in startable or name in self.units.crash_logs:
            return
        if (name == "kube-apiserver" and self.crash_log) or (name == "etcd" and not self.etcd.starts()):
            return
        self.components[name] = startable[name]
        if delay_s := self.start_delay_s.get(name):
            self.gone((name,), 0.0, delay_s)

    def stop_component(self, name):
        if self.components.pop(name, None) and name == "etcd":
            self.etcd.stops()

    def serves(self):
        """Whether its API server answers clients."""
        return self.up("kube-apiserver") and self.pki.is_trusted() and self.site.etcd_serves()

    def gone(self, names, after_s, for_s):
        """Stop these static pods for a while."""
        at = self.site.wall() + after_s
        self._gone.append((frozenset(names), at, at + for_s))

    def up(self, name, since=None):
        """Whether a static pod has been running continuously since then."""
        now = self.site.wall()
        since = now if since is None else min(since, now)
        away = any(name in names and at <= now and end > since for names, at, end in self._gone)
        return self.on and name in self.components and not away

    def breaks(self, name, since, until):
        """The first moment between the two at which a static pod does not run, or None."""
        moments = [max(at, since) for names, at, end in self._gone if name in names and at <= until and end > since]
        return min(moments, default=None)

    def back_at(self, name):
        """When it will run again, if nothing else changes."""
        now = self.site.wall()
        return max((end for names, at, end in self._gone if name in names and at <= now < end), default=now)

    def followers(self):
        """Return how many clients watch pods on this API server."""
        now = self.site.wall()
        if not self.up("kube-apiserver"):
            return 0
        ends = [end for names, _, end in self._gone if "kube-apiserver" in names and end <= now]
        return FOLLOWERS if now - max(ends, default=0.0) >= DEAF_FOR_S else FOLLOWERS - 4

    def led_at(self, name):
        """When a leading component on this host last renewed its Lease."""
        if name not in self.components:
            return 0.0
        now = self.site.wall()
        spans = [(at, max(end, at + LEADS_FOR_S)) for names, at, end in self._gone if name in names]
        return min((at for at, end in spans if at <= now < end), default=now)

    # ---- network and disk -------------------------------------------------------------------------------------------

    def disconnect(self):
        """Cut it off from the operator and the API. Its commands and its etcd member keep running."""
        self.cut = True
        self._set_not_ready("NodeStatusUnknown")

    def reconnect(self):
        self.cut = False
        if self.units.runs("kubelet"):
            self._tell()

    def fill_disk(self):
        self.free_bytes, self.faults["apt"] = 0, "disk"

    def free_disk(self):
        self.free_bytes = FREE_BYTES
        del self.faults["apt"]

    # ---- power ------------------------------------------------------------------------------------------------------

    def power_off(self):
        if self.on and "etcd" in self.components and self.etcd.live:
            self.etcd.stops()  # acknowledged writes are on its disk
        self.on, self.off_at = False, self.site.wall()
        for errand in self.errands.values():
            if errand.state == "running":
                errand.state = "vanished"
        self._set_not_ready("NodeStatusUnknown")

    def _set_not_ready(self, reason):
        if self.name in self.site.nodes:
            self.site.change_node(self.name, ready=False, ready_reason=reason)

    def power_on(self):
        """Start the units that nothing holds, and with the kubelet its static pods."""
        units = self.units
        self.on, self.boots, self.needs_reboot, self.power.powers_off = True, self.boots + 1, False, False
        self.pki.load()
        self.components = {name: version for name, version in units.binaries.items() if name not in units.holds}
        self.gone(STATIC_PODS, 0.0, RESTARTS_FOR_S)
        if "kubelet" in units.holds or units.swap:
            units.kubelet_stopped_at = units.kubelet_stopped_at or self.off_at
        else:
            units.kubelet_stopped_at = None
            self.components |= self.manifests
            if "etcd" in self.manifests and (self.etcd.damaged or not self.etcd.live):
                del self.components["etcd"]
                self.start_component("etcd")
            self.start_kubelet()

    def reboot(self):
        """Reboot in a second, including any etcd member. A repeated request causes only one reboot."""
        boot = self.boots

        def go():
            if not self.on or self.boots != boot:
                return
            if self.plane:
                self.site.rules.etcd_stops(self)
            self.power_off()
            if self.down_s is not None:
                self.site.after(self.down_s, self.power_on)

        self.site.after(1.0, go)

    def start_kubelet(self):
        self.running, self.replaced = self.packages["kubelet"].version, False
        self._set_not_ready("KubeletNotReady")
        self.site.after(1.5, self._tell)
        self.site.rules.look()

    def _tell(self):
        if self.on and self.name in self.site.nodes and not self.units.fatal_error:
            version = f"v{self.running}{self.suffix}"
            boot = f"boot-{self.boots}"
            self.site.change_node(
                self.name, kubelet_version=version, ready=True, ready_reason="KubeletReady", boot_id=boot
            )

    def restart_kubelet(self):
        other = minor_of(self.running) != minor_of(self.packages["kubelet"].version)
        if other and self.plane and "kube-apiserver" not in self.units.binaries:  # it only restarts static pods
            self.site.rules.etcd_stops(self)
            self.gone(STATIC_PODS, RESTARTS_AFTER_S, RESTARTS_FOR_S)
        self.start_kubelet()

    # ---- commands ---------------------------------------------------------------------------------------------------

    def start(self, key, argv, timeout_s):
        """Start a command; it continues by itself."""
        errand = self.errands[key] = FakeErrand(tuple(argv))
        self.started[key] += 1
        self.left.add(key[0])
        work = self._program(list(argv), errand)

        def stage():
            if errand.state != "running":
                return
            try:
                self.site.after(next(work), stage)
            except StopIteration as end:
                errand.state, errand.rc = "ended", end.value or 0

        def late():
            if errand.state == "running":
                errand.state = "late"
                self._hold(argv[4].split() if argv[0] == "sh" and INSTALL in argv[2] else ())

        self.site.after(timeout_s, late)
        stage()

    def _program(self, argv, errand):  # noqa: C901, PLR0911, PLR0912  one case for each command
        if tuple(argv) in self.taught:
            return self.taught[tuple(argv)](errand)
        argv = unchained(argv)
        if argv[0] == "sh" and argv[2] in self._part_jobs:
            return self._part_jobs[argv[2]](job=errand, **named(argv))
        if argv[2:3] == [WITH_DETOUR]:
            self.detours += 1
            return self._program(argv[4:], errand)
        match argv:
            case ["sh", "-c", script, "sh", held, sources, *wanted] if script == INSTALL:
                return self._install(errand, held.split(), sources.split(), wanted)
            case ["sh", "-c", script, "sh", held, sources, *wanted] if script in (INSTALL_KUBELET, INSTALL_AND_RESTART):
                return self._install_and_restart(errand, held.split(), sources.split(), wanted)
            case ["sh", "-c", script, "sh", minor, version, images, *wanted] if script == apt_scripts.PREFETCH:
                return self._prefetch(errand, minor, version, images, wanted)
            case ["sh", "-c", script, "sh", "yes" | "no", "kubeadm", "upgrade", *words] if script == RUN_KUBEADM:
                return self._kubeadm(errand, words)
            case ["sh", "-c", script, "sh", _, _, _, program, *_] if script == RUN_USER_COMMAND:
                if program not in self.harmless_programs:
                    self.site.rules.disturbs(self)
                return self.programs[program](errand)
            case ["kubeadm", "upgrade", *words]:
                return self._kubeadm(errand, words)
            case ["sh", "-c", script, "sh", held, sources, *wanted] if script == apt_scripts.DOWNGRADE:
                install = self._install_and_restart if wanted[0].startswith("kubelet=") else self._install
                return install(errand, held.split(), sources.split(), wanted)
            case ["env", *words] if RESTORE_STATIC_PODS in words:
                return self._program(words[words.index("sh") :], errand)
            case ["sh", "-c", script, "sh", _data, plan, *copies] if script == RESTORE_STATIC_PODS:
                return restore_static_pods(self, plan, copies)
            case ["sh", "-c", script, "sh", *wanted] if script == FETCH:
                return self.system.fetch(wanted)
            case ["sh", "-c", script, "sh", _held, _auto, _used, *wanted] if script in (
                INSTALL_UPDATES,
                FETCH_AND_INSTALL,
            ):
                return self.system.install(self, wanted)
        raise AssertionError(f"this host does not know how to run {argv}")

    def _install_and_restart(self, errand, held, sources, wanted):
        rc = yield from self._install(errand, held, sources, wanted)
        if rc == 0:
            yield 1.0
            self.restart_kubelet()
        return rc

    def _install(self, errand, held, sources, wanted):
        yield 1.0
        rc = yield from self._apt(errand, sources, wanted)
        self._hold(held)
        return rc

    def _hold(self, names):
        for name in names:
            self.packages[name].held = True

    def _apt(self, errand, sources, wanted):
        fault = self.faults.get("apt")
        if self.unfinished and fault != "disk":
            self.unfinished = ""
            for package in self.packages.values():
                package.state = "ok installed"
        if fault == "refuses":
            return self._refused(errand, "E: The repository is not signed.")
        offered = self._listed(sources, wanted)
        yield 2.0
        if fault == "lock":
            yield 300.0
            return self._refused(errand, "E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 7")
        if fault == "hangs":
            yield EVER_S
        found = {name: self._found(wish, offered) for name, _, wish in (each.partition("=") for each in wanted)}
        for name, version in found.items():
            if version is None:
                return self._refused(errand, f"E: Version for '{name}' was not found")
        self.site.rules.installs(self, found)
        for name, version in found.items():
            self.packages[name] = FakePackage(version, held=False)
            self.replaced |= name == "kubelet" and version != self.running
            if fault == "disk":
                self.packages[name].state = "ok unpacked"
                self.unfinished = f"{name} is only half configured"
                return self._refused(errand, "E: No space left on device")
            yield 1.0
        return 0

    def _listed(self, sources, wanted):
        """The versions in apt's lists, which are updated unless all wanted packages were downloaded."""
        minors = [m for path in sources for m in self._minors(path)]
        at_hand = {v for m in minors for v in self.lists.get(m, ())} & {v.removeprefix("v") for v in self.fetched}
        if not all(self._found(each.partition("=")[2], at_hand) for each in wanted):
            self.lists = {m: tuple(self.offers.get(m, ())) for m in minors}
        return [v for m in minors for v in self.lists.get(m, ())]

    def _minors(self, path):
        return minors_named(self.files[path])

    def _found(self, wish, offered):
        return next((v for v in offered if v == wish.removesuffix("-*")), None)

    def _refused(self, errand, text):
        errand.say(text, error=True)
        return 100

    def _prefetch(self, errand, minor, version, images, wanted):
        yield 5.0
        offered = self.offers.get(minor, ())
        if any(self._found(each.partition("=")[2], offered) is None for each in wanted):
            return self._refused(errand, f"E: Can't find version {version}")
        if images not in ("yes", "no"):
            raise AssertionError(f"images: {images}")
        if images == "no" and self.faults.get("registry"):
            errand.say(f'ctr: failed to resolve reference "registry.k8s.io/kube-proxy:{version}": EOF', error=True)
        self.fetched.add(version)
        return 0

    # ---- kubeadm ----------------------------------------------------------------------------------------------------

    def _kubeadm(self, errand, words):
        mode, version = words[0], self.site.kubernetes if words[0] == "node" else words[-1].removeprefix("v")
        self.site.rules.kubeadm(self, mode, version)
        if not (yield from self._passes_preflight(errand, mode)):
            return 1
        if self.plane:
            if not (yield from self._replace(errand, version, words)):
                return 1
            if mode == "apply":
                self.site.kubernetes = version
        yield 3.0
        if failure := _LATE_KUBEADM_FAILURES.get(self.faults.get("kubeadm")):
            rc, errors = failure
            for line in errors:
                errand.say(line, error=True)
            return rc
        skipped = ",".join(word.partition("=")[2] for word in words if word.startswith("--skip-phases=")).split(",")
        if "kubelet-config" not in skipped:
            self.settings = version
            self.edits.rewrite_kubelet(words)
        if "addon" not in skipped and self.plane and {m.server for m in self.site.planes()} == {version}:
            self.site.addons = version
            self.edits.rewrite_addons(version, words)
            self._set_proxy_server(ENDPOINT)
            self.site.rules.look()
        if mode == "apply":
            self.edits.rewrite_rbac()
            errand.say(f'[upgrade] SUCCESS! A control plane node of your cluster was upgraded to "v{version}".')
        return 0

    def _passes_preflight(self, errand, mode):
        errand.say("[upgrade/preflight] Running preflight checks")
        yield 2.0
        errors = []
        if mode == "apply" and self.failing_health_jobs:
            self.failing_health_jobs -= 1
            yield 15.0
            errors.append(_HEALTH_JOB_TIMED_OUT)
        if self.faults.get("kubeadm") == "refuses":
            errors.append("\t[ERROR CoreDNSUnsupportedPlugins]: start version 'x' not supported")
        for line in errors:
            errand.say(line, error=True)
        return not errors

    def _replace(self, errand, version, words):
        """Upgrade the static pods in turn. Return False after a failure that rolled back all but etcd."""
        names = STATIC_PODS[1:] if "--etcd-upgrade=false" in words else STATIC_PODS
        found, fault = dict(self.manifests), self.faults.get("kubeadm")
        emulated, copies = dict(self.emulates), {}
        if "etcd" not in names:
            self.kept.append((f"2026-11-23-10-00-{len(self.kept):02}", copies, False))
        for name in names:
            emulates = "" if fault == "patched" else self.site.emulated(name)
            if self.manifests[name] == static_of(name, version) and self.emulates.get(name, "") == emulates:
                if self.components[name] != self.manifests[name]:
                    yield 8.0  # kubeadm was interrupted before
                    self.components[name] = self.manifests[name]
                continue
            kept = f"/etc/kubernetes/tmp/kubeadm-backup-manifests-2026-11-23/{name}.yaml"
            errand.say(
                f'[upgrade/staticpods] Moving new manifest to "{MANIFESTS}/{name}.yaml" and backing up old manifest to'
                f' "{kept}"'
            )
            if name == "etcd":
                self.site.rules.etcd_stops(self)
            copies[name] = self.manifests[name]
            self.edits.rewrite_manifest(name, self.manifests[name], words)
            self.manifests[name], self.emulates[name] = static_of(name, version), emulates
            self.gone((name, "kube-apiserver") if name == "etcd" else (name,), 0.0, 4.0)
            yield 8.0
            if name == "kube-controller-manager" and fault == "hangs":
                yield EVER_S
            if name == "kube-controller-manager" and fault == "fails":
                self.manifests = {**found, "etcd": self.manifests["etcd"]}
                self.emulates = emulated
                copies.clear()
                self.components = dict(self.manifests)
                self.gone(("kube-apiserver",), 0.0, 4.0)
                yield 6.0
                errand.say(
                    "error: error execution phase control-plane: couldn't upgrade control plane. kubeadm has tried to"
                    " recover everything into the earlier state. Errors faced: static Pod hash did not change",
                    error=True,
                )
                return False
            self.components[name] = self.manifests[name]
            self.site.rules.look()
        return True

    # ---- short commands ---------------------------------------------------------------------------------------------

    def handler_of(self, argv):
        """Return the function of a part that carries out a command, or None."""
        return self._part_commands.get(argv[2] if argv[0] == "sh" else tuple(argv))

    def carry_out(self, argv, stdin=b""):
        """Run a command that exits immediately. Return rc, stdout and stderr."""
        handler = self.handler_of(argv)
        if handler is None:
            return self._carry_out(argv)
        if not self.free_bytes and handler.__name__ in _NEED_SPACE:
            return 1, b"", f"{NO_SPACE}\n".encode()
        try:
            return 0, handler(stdin=stdin, **(named(argv) if argv[0] == "sh" else {})) or b"", b""
        except ScriptFailed as error:
            return 1, b"", f"{error}\n".encode()

    def _carry_out(self, argv):  # noqa: C901, PLR0911, PLR0912  one case for each command
        match list(argv):
            case ["sh", "-c", script, "sh", path, _, needed, _] if script == _SAVE:
                return self._save(path, int(needed))
            case ["sh", "-c", script, "sh", *files] if script == _COLLECT:
                self.collected = files
                return self._collect()
            case ["sh", "-c", script, "sh", minor] if script == SET_REPOSITORY:
                for path in [name for name in self.files if name.endswith((".list", ".sources"))]:
                    self._move(path, minor)
            case ["sh", "-c", script, "sh", _, _] if script == _MAKE_DIRECTORY:
                pass
            case ["sh", "-c", script, "sh", directory, *_] if script == _COUNT_KEYS:
                return self._drill(self.files[f"{directory}/snapshot.db"])
            case words if tuple(words[: len(REBOOT_COMMAND)]) == REBOOT_COMMAND:
                self.reboot()
            case ["sh", "-c", script, "sh", server] if script == SET_PROXY_SERVER:
                self._set_proxy_server(server)
                if error := self.faults.get("proxy_restart"):
                    return 1, b"", error.encode()
                self.proxy_restarts += 1
            case ["mkdir", *_] | ["install", "-d", *_]:
                pass
            case ["rmdir", "--", path]:
                return self._remove_empty_directory(path)
            case ["apt-mark", "hold", *names]:
                self._hold(names)
            case ["rm", "-f" | "-rf", "--", path]:
                self.site.diary.append(f"remove {path}")
                self.files = {name: text for name, text in self.files.items() if not f"{name}/".startswith(f"{path}/")}
            case ["sh", "-c", script, "sh", path] if script == CLEAR:
                self.files = {name: text for name, text in self.files.items() if not name.startswith(f"{path}/")}
                self.left.discard(path.removeprefix(f"{LEFT}/"))
                self.errands = {k: e for k, e in self.errands.items() if k[0] != path.removeprefix(f"{LEFT}/")}
            case ["sha256sum", "/etc/kubernetes/pki/ca.crt" as path]:
                return 0, f"{self.ca_sha256 or self.site.ca_sha256}  {path}\n".encode(), b""
            case _:
                raise AssertionError(f"this host does not know how to run {argv}")
        return 0, b"", b""

    def is_empty_directory(self, path):
        plan = path.removeprefix(f"{LEFT}/")
        has_files = any(name.startswith(f"{path}/") for name in self.files)
        return plan in self.left and not has_files and not any(key[0] == plan for key in self.errands)

    def _remove_empty_directory(self, path):
        if not self.is_empty_directory(path):
            return 1, b"", b"Directory not empty\n"
        self.left.discard(path.removeprefix(f"{LEFT}/"))
        return 0, b"", b""

    def _set_proxy_server(self, server):
        for machine in self.site.machines.values():
            machine.proxy_server = server

    def _move(self, path, minor):
        if (old := minors_named(self.files[path])) not in ([], [minor]):
            self.files[f"{path}.v{'-'.join(old)}.bak"] = self.files[path]
            self.files[path] = NAMED.sub(minor.encode(), self.files[path])

    def _save(self, path, needed):
        fault = self.faults.get("snapshot")
        if fault == "refuses" or not (self.up("etcd") or self.name in self.site.clients):
            return 3, b"", b"no etcd runs on this host\n"
        directory = path.rpartition("/")[0]
        self.left.add(path.removeprefix(f"{LEFT}/").partition("/")[0])
        if self.free_bytes < needed:
            return 5, b"", f"{directory} has {self.free_bytes} bytes free; the snapshot needs {needed}\n".encode()
        content = snapshot_of(self.name, 0) if fault == "empty" else self.site.snapshot(self)
        strange = {"application's": b"order/1", "elsewhere": b"/prod/east/pods/shop/web-1"}
        if fault in strange:
            content = boltfiles.snapshot(boltfiles.Keys().put(strange[fault]).pairs)
        spoilt = {"damaged": with_flipped_bit(content, at=-1), "truncated": content[:-4096]}
        self.files[path] = spoilt.get(fault, content)
        return 0, b"", b"Snapshot saved\n"

    def _drill(self, content):
        """A temporary etcd on a snapshot. It has the snapshot's contents, unless a fault is set."""
        fault = self.faults.get("drill")
        if fault == "no etcd":
            return 0, b"@@missing etcd\n", b""
        if fault == "disk full":
            return 0, b"@@failed restore\n Error: write data/member/snap/db: no space left on device\n", b""
        snapshot = examine(io.BytesIO(content))
        header = {"cluster_id": 1, "member_id": 1, "revision": snapshot.revision, "raft_term": 2}
        versions = {"version": "3.6.8", "dbSize": 1, "leader": 1, "raftIndex": 1, "raftAppliedIndex": 1}
        status = [{"Endpoint": "unix://1:1", "Status": {"header": header, **versions}}]
        etcd = self.components.get("etcd", static_of("etcd", self.running))
        reported = {
            "version": f"etcd Version: {etcd.partition('-')[0]}",
            "began": "100.0",
            "restored": "100.5",
            "started": "101.5",
            "status": json.dumps(status),
            "count all": snapshot.keys - (fault == "loses"),
            "ended": "102",
        }
        return 0, "".join(f"@@{name}\n {text}\n" for name, text in reported.items()).encode(), b""

    def _collect(self):
        if self.faults.get("collect") == "refuses":
            return 2, b"", b"tar: /etc/kubernetes: Cannot open: Input/output error\n"
        if self.faults.get("collect") == "garbles":
            return 0, b"not a tar archive", b""
        if self.faults.get("collect") == "hangs":
            raise CommandTimedOut(f"{self.name}: the script timed out", remedy="try again")
        ca = self.files.get(f"{DEFAULT_PKI}/ca.crt", b"").decode()
        return 0, recovery_of(self.name, self.faults.get("collect", ""), ca), b""

"""systemd's units on a host of the simulated cluster: the kubelet, and components that are not static pods."""

import hashlib

from orchestrator.cluster.facts.host_manifests import HOST_MANIFESTS, STATIC_POD_DIRECTORY
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.cluster.facts.pod_logs import RECENT_LOGS
from orchestrator.cluster.facts.services import SERVICES
from orchestrator.commands.upgrade.kubelet_check_steps import kubelet_check
from orchestrator.commands.upgrade.services.facts import CHECK_FLAGS, READ_BINARIES
from orchestrator.commands.upgrade.services.steps import SWITCH
from orchestrator.maintenance.kubeadm.components.crashes import COMPONENT_STATE
from orchestrator.maintenance.kubeadm.packages.sources import SOURCES
from orchestrator.maintenance.kubeadm.packages.staging_steps import MAKE_DIRECTORY, STAGED
from tests.fakes.services import section, service_answer
from tests.fakes.site_parts import HostPart

#: The beginning of a binary for amd64. In a simulated binary, its version follows.
ELF = b"\x7fELF\x02\x01" + bytes(12) + b"\x3e\x00"


def component_of(unit):
    return unit.removesuffix(".service")


def _staged_path(program, version):
    return f"{program}.{version}"


class UnitsOnHost(HostPart):
    """The units, by the names of their components.

    Attributes:
        binaries: Component -> the installed version, for services other than the kubelet.
        holds: Component -> the plan whose drop-in keeps it stopped, even after a reboot.
        kubelet_stopped_at: When the kubelet was stopped; None while it runs.
        swap: A swap file that comes back with a boot. The kubelet then fails to start.
        just_restarted: systemd has just restarted that kubelet, and it has not failed again yet.
        rejected_flags: Component -> what its new binary says about the unit's flags.
        fatal_errors: Version -> the error with which that kubelet exits after each start.
        crash_logs: Component -> the log of a unit or a static pod that exits after each start; see `crash`.
    """

    def __init__(self, machine):
        super().__init__(machine)
        self.binaries, self.holds = {}, {}
        self.kubelet_stopped_at, self.swap = None, ""
        self.just_restarted = False
        self.rejected_flags, self.fatal_errors = {}, {}
        self.crash_logs = {}

    def answers(self):
        return {
            SERVICES: self._describe,
            HOST_MANIFESTS: self._print_manifests,
            READ_BINARIES: lambda *words: "".join(
                section("program", w, text=f"path={w}") for w in words if w[:1] == "/"
            ),
            CHECK_FLAGS: lambda component, *_, stdin=None: self.rejected_flags.get(component, ""),
            **dict.fromkeys(map(kubelet_check, SOURCES.values()), lambda *_: self.rejected_flags.get("kubelet", "")),
            COMPONENT_STATE: self._describe_components,
            RECENT_LOGS: self._print_pod_logs,
            STAGED: self._describe_staged,
        }

    def commands(self):
        return {MAKE_DIRECTORY: self.mkdir}

    def jobs(self):
        return {SWITCH: self._switch}

    def replace_static_pods(self, *components):
        """Run these components as services from now on."""
        for name in components:
            self.binaries[name] = self.machine.manifests.pop(name, self.machine.running)
            self.machine.components[name] = self.binaries[name]
            self.site.pods.pop(f"kube-system/{name}-{self.machine.name}", None)

    def runs(self, component):
        if component == "kubelet":
            return self.kubelet_stopped_at is None
        return component in self.machine.components

    def state(self, component):
        """Return the unit's ActiveState."""
        if self.runs(component) or (component == "kubelet" and self.just_restarted):
            return "active"
        restarts = component == "kubelet" and self.swap and component not in self.holds
        return "activating" if restarts else "inactive"

    def stop(self, component, *, hold=""):
        """Stop a unit. Without a kubelet, containers keep running."""
        self.site.diary.append(f"end {component} {self.machine.name}")
        if hold:
            self.holds[component] = hold
        if component != "kubelet":
            self.machine.stop_component(component)
        elif self.runs(component):
            self.kubelet_stopped_at = self.site.wall()

    def start(self, component):
        """Remove a unit's hold, and start it."""
        self.site.diary.append(f"start {component} {self.machine.name}")
        self.holds.pop(component, None)
        if component != "kubelet":
            self.machine.start_component(component)
        elif not self.swap:
            self.kubelet_stopped_at = None
            self.machine.power.halted.clear()
            self.machine.start_kubelet()
            for name in tuple(self.machine.manifests):
                self.machine.start_component(name)

    @property
    def fatal_error(self):
        return self.fatal_errors.get(self.machine.running, "")

    def crash(self, component, log):
        """Make a component exit with this log after each start, until it is removed from `crash_logs`."""
        self.crash_logs[component] = log
        self.machine.stop_component(component)

    @property
    def _restarts(self):
        return int(self.site.wall() // 10)

    def _describe_components(self):
        logs = {name: log for name, log in self.crash_logs.items() if name not in self.machine.manifests}
        if self.fatal_error:
            logs["kubelet"] = f'E0104 02:00:00.000000 7 run.go:72] "command failed" err="{self.fatal_error}"'
        state = f"ActiveState=activating\nSubState=auto-restart\nNRestarts={self._restarts}"
        units = (section("unit", name, name, text=state) + section("log", name, text=log) for name, log in logs.items())
        return "".join(units) + self._print_pod_logs()

    def _print_pod_logs(self):
        return "".join(
            section("crashed", name, f"/var/log/pods/kube-system_{name}_1/{name}/{self._restarts}.log", text=log)
            for name, log in self.crash_logs.items()
            if name in self.machine.manifests
        )

    def _print_manifests(self, *_):
        machine = self.machine
        kubeadms = {f"{STATIC_POD_DIRECTORY}/{name}.yaml" for name in STATIC_PODS}
        others = [path for path in machine.files.keys() - kubeadms if path.rpartition("/")[0] == STATIC_POD_DIRECTORY]
        pods = {path: machine.files[path].decode() for path in others}
        pods |= {f"{STATIC_POD_DIRECTORY}/{name}.yaml": machine.manifest(name) for name in machine.manifests}
        aside = {
            f"/etc/kubernetes/orchestrator-run/{name}.yaml": machine.manifest(name, version)
            for name, version in (machine.etcd.aside | machine.etcd.moved_by_hand).items()
        }
        files = {"pod": dict(sorted(pods.items())), "aside": aside}
        return "".join(section(kind, path, text=text) for kind in files for path, text in files[kind].items())

    def _describe(self, *_):
        machine = self.machine
        parts = [section("manifest", name) for name in machine.manifests]
        parts += [
            section("hostname", text=machine.name),
            section("addresses", text=machine.address),
            section("architecture", text="x86_64"),
            section("servers", text=self._etcd_servers() if machine.plane else ""),
        ]
        installed = {"kubelet": machine.packages["kubelet"].version, **self.binaries}
        running = {"kubelet": machine.running, **machine.components}
        for name, version in installed.items():
            flags = f"name={machine.name}"
            if name == "kube-apiserver":
                flags += f"\netcd-servers={self._etcd_servers()}"
            facts = {"Running": f"Version: v{_upstream(running[name])}"} if self.runs(name) else {"pid": ""}
            parts.append(service_answer(name, version=_upstream(version), flags=flags, next_flags=flags, **facts))
        return "".join(parts)

    def _etcd_servers(self):
        return self.site.external or "https://127.0.0.1:2379"

    def _describe_staged(self, *wanted):
        parts = []
        for word in wanted:
            version, _, program = word.partition(":")
            path = _staged_path(program, version)
            lines = [path]
            if content := self.machine.files.get(path):
                lines += [hashlib.sha256(content).hexdigest(), content.removeprefix(ELF).decode()]
            parts.append(section("staged", word, text="\n".join(lines)))
        return "".join(parts)

    def mkdir(self, **_):
        """Files need no directory here."""

    def _switch(self, job, unit, program, version, **_):
        machine, component = self.machine, component_of(unit)
        if _staged_path(program, version) not in machine.files:
            job.say(f"{component} {version} is not on this host", error=True)
            return 1
        yield 1.0
        if component == "kubelet":
            self.site.rules.installs(machine, ["kubelet"])
            machine.packages["kubelet"].version = version.removeprefix("v")
            machine.restart_kubelet()
            return 0
        if component == "etcd":
            self.site.rules.etcd_stops(machine)
        self.binaries[component] = machine.components[component] = version.removeprefix("v")
        if component in STATIC_PODS:
            machine.gone((component,), 0.0, machine.start_delay_s.get(component, 1.0))
        self.site.rules.look()
        yield 3.0
        return 0


def _upstream(version):
    """etcd's images have a suffix that its binaries lack."""
    return version.partition("-")[0]

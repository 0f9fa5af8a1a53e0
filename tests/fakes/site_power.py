"""What `cluster stop` and `cluster start` do on a host of the simulated cluster. The lab tests the real scripts."""

from orchestrator.cluster.facts.reboot import BOOT_ID
from orchestrator.commands.cluster.facts import HOST_ACTIVITY, HOST_POWER_FACTS
from tests.fakes import scripts
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart
from tests.fakes.site_units import component_of


class PowerOnHost(HostPart):
    """The containers and mounts of a host. Each pod has one container, whose ID is the pod's key.

    Attributes:
        halted: The pods whose containers were stopped, until the kubelet starts again.
        mounts: Where volumes of storage systems are mounted.
        powers_off: The host is about to power off.
        container: The host is a container. It has a boot ID of its own if `own_boot_id`.
    """

    def __init__(self, machine):
        super().__init__(machine)
        self.halted, self.mounts = set(), []
        self.powers_off = False
        self.container = self.own_boot_id = False

    def answers(self):
        return {
            HOST_POWER_FACTS: self._notes,
            HOST_ACTIVITY: self._activity,
            BOOT_ID: lambda: section("mounted") if self.own_boot_id else "",
        }

    def commands(self):
        handlers = {
            "write_record.sh": self.record,
            "halt.sh": self.halt,
            "unmount.sh": self.unmount,
            "power_off.sh": self.poweroff,
            "wake.sh": self.wake,
        }
        by_script = {scripts.whole(f"commands/cluster/{name}"): handler for name, handler in handlers.items()}
        return by_script | {("sync",): self.sync}

    def containers(self):
        """Return the IDs of the running containers."""
        if not self.machine.on:
            return []
        pods = [pod for pod in self.site.pods.values() if pod.node == self.machine.name]
        running = [pod.key for pod in pods if not (pod.mirror or pod.finished or pod.key in self.halted)]
        return [*self._static_pods(), *running]

    def _static_pods(self):
        """Key -> component, of the static pods that run."""
        machine = self.machine
        return {f"kube-system/{name}-{machine.name}": name for name in machine.manifests if name in machine.components}

    def _notes(self, record_file):
        machine = self.machine
        parts = [section("clock", text=f"{self.site.wall() + machine.ahead_s:.0f}")]
        if record_file in machine.files:
            parts.append(section("record", text=machine.files[record_file].decode()))
        if self.powers_off:
            parts.append(section("powers-off"))
        for path, content in machine.files.items():
            if path.startswith(self.site.pki.directory) and path.endswith(".crt"):
                parts.append(section("certificate", path, text=content.decode()))
        return "".join(parts)

    def _activity(self, units, *pods):
        parts, running = [], self.containers()
        for unit in units.split():
            state = self.machine.units.state(component_of(unit))
            parts.append(section("unit", unit, text=state))
            if state == "activating":
                parts.append(section("logged", unit, text="running with swap on is not supported"))
            if component_of(unit) in self.machine.units.holds:
                parts.append(section("held", unit))
        parts += [section("pod", pod, text=pod if pod in running else "") for pod in pods]
        parts += [section("client", text="ctr"), section("containers", text="\n".join(running))]
        return "".join([*parts, section("mounts", text="\n".join(self.mounts)), section("end")])

    def _note(self, what):
        self.site.diary.append(f"{what} {self.machine.name}")

    def record(self, file, stdin):
        self._note("record")
        self.machine.files[file] = stdin

    def halt(self, units, containers, **_):
        for unit in units.split():
            self.machine.units.stop(component_of(unit), hold="cluster-stop")
        for key in (container.rpartition("=")[0] for container in containers):
            self.site.rules.container_stops(self.machine)
            self.site.diary.append(f"end {key}")
            if component := self._static_pods().get(key):
                self.machine.stop_component(component)
            else:
                self.halted.add(key)

    def unmount(self, **_):
        self._note("unmount")
        self.mounts = []

    def sync(self, **_):
        self._note("sync")

    def poweroff(self, delay_s, **_):
        self._note("poweroff")
        if not self.powers_off:
            self.powers_off = True
            self.site.after(float(delay_s), self.machine.power_off)

    def wake(self, units, **_):
        for unit in units.split():
            self.machine.units.start(component_of(unit))

"""containerd on a host of the simulated cluster."""

from dataclasses import replace

from orchestrator.commands.upgrade.runtime.facts import CONTAINERD_STATE
from orchestrator.commands.upgrade.runtime.steps import INSTALL_CONTAINERD, SET_PAUSE_IMAGE
from orchestrator.maintenance.nodes.updates.containerd import CONTAINERD_VERSIONS, TRY_CONTAINERD
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart

FROZEN_IMAGE = "k8s.gcr.io/pause:3.5"


class ContainerdOnHost(HostPart):
    """Its version is in the Node object, and its package in the machine's `system`.

    Attributes:
        sandbox_image: The pause image in its configuration.
        kubelet_image: The one in the kubelet's flags.
        rejection: What any other version logs about the configuration.
    """

    def __init__(self, machine):
        super().__init__(machine)
        self.sandbox_image = self.kubelet_image = "registry.k8s.io/pause:3.10"
        self.rejection = ""

    def answers(self):
        return {CONTAINERD_STATE: self._describe, CONTAINERD_VERSIONS: self._list_versions, TRY_CONTAINERD: self._try}

    def jobs(self):
        return {INSTALL_CONTAINERD: self._install, SET_PAUSE_IMAGE: self._set_pause_image}

    @property
    def running(self):
        return self.site.nodes[self.machine.name].container_runtime.removeprefix("containerd://")

    def neglect(self, offered="1.6.20"):
        """Go back to a version without CRI v1, and to its pause image."""
        system = self.machine.system
        system.installed["containerd"], system.offered["containerd"] = "1.5.9", offered
        system.restarts.add("containerd")
        self.sandbox_image = self.kubelet_image = FROZEN_IMAGE
        self._start()

    def _start(self):
        name, version = self.machine.name, self.machine.system.installed["containerd"]
        self.site.nodes[name] = replace(self.site.nodes[name], container_runtime=f"containerd://{version}")

    def _describe(self):
        texts = {"cri": "", "running": self.running, "sandbox": self.sandbox_image, "flag": self.kubelet_image}
        return "".join(section(name, text=text) for name, text in texts.items())

    def _list_versions(self, package):
        return section("versions", text=self.machine.system.offered.get(package, ""))

    def _try(self, _package, _version):
        rejected = section("rejected", "/etc/containerd/config.toml", text=self.rejection)
        return section("simulated", "0") + (rejected if self.rejection else section("works"))

    def _install(self, job, updates, **_):
        yield from self.machine.system.install(self.machine, updates)
        self._start()
        return 0

    def _set_pause_image(self, job, image):
        yield 1.0
        self.site.rules.disturbs(self.machine)
        self.sandbox_image = image
        yield 1.0
        self.kubelet_image = image
        return 0

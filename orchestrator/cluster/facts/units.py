"""The systemd services that make up Kubernetes on a host, whatever installed them: the query and its parser. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.kube.versions import Version, parse
from orchestrator.shell import script

#: The units that start Kubernetes, etcd, k3s or RKE2 binaries, and the RKE2 static pods that are not running.
UNITS = define("units", script(__file__, "units.sh"), 30.0)

#: The control plane binaries. k3s and RKE2 servers run the same binary as agents, so only labels identify them.
_CONTROL_PLANE = frozenset({"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"})


@dataclass(frozen=True, slots=True)
class NodeUnit:
    """A systemd service that is running, has failed, or is enabled."""

    program: str  # such as `kube-apiserver` or `k3s`
    name: str
    state: str  # as `systemctl is-active` prints it
    version: Version | None = None  # of its process, if that is a component of Kubernetes


@dataclass(frozen=True, slots=True)
class NodeUnits:
    """The parts of Kubernetes that systemd runs on a host."""

    units: tuple[NodeUnit, ...] = ()
    stopped_pods: tuple[str, ...] = ()  # components of RKE2 that have a manifest and no process

    @property
    def control_plane(self) -> bool:
        """A service is etcd, or another component of a control plane."""
        return any(unit.program in _CONTROL_PLANE for unit in self.units)

    @property
    def has_services_instead_of_static_pods(self) -> bool:
        """The host runs services instead of kubeadm's static pods."""
        return self.control_plane or any(unit.program in ("k3s", "rke2") for unit in self.units)

    def problems(self, node: str, wanted: Version | None) -> list[str]:
        """Return what is not running, and the control plane components whose version is not `wanted`."""
        problems = [f"{unit.name} of {node} is {unit.state}" for unit in self.units if unit.state != "active"]
        problems += [
            f"{unit.name} of {node} is {unit.version}, not {wanted}"
            for unit in self.units
            if wanted and unit.program in _CONTROL_PLANE and unit.version not in (None, wanted)
        ]
        return problems + [f"{name} of {node} is not running" for name in self.stopped_pods]


def parse_units(answer: str) -> NodeUnits:
    """Parse the answer of `UNITS`."""
    parts = sections(answer)
    units = []
    for section in parts.get("unit", ()):
        binary, name, state = section.fields
        version = section.text.strip().rpartition(" ")[2]  # the text is like `Kubernetes v1.37.2`
        units.append(NodeUnit(binary, name, state, parse(version)))
    return NodeUnits(tuple(units), tuple(section.fields[0] for section in parts.get("stopped", ())))

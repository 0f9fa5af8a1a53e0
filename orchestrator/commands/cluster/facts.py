"""The record of a stop, and the queries and parsers for what runs on a host. Pure.

`cluster start` cannot ask the API of a stopped cluster. So `cluster stop` leaves a record of the hosts and applications
on the control plane nodes' disks.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

import msgspec

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.facts.services import API_SERVER, ETCD, HostServices
from orchestrator.commands.cluster.order import StagedApplication
from orchestrator.errors import FactUnreadable
from orchestrator.formats.decoding import decoder
from orchestrator.kube.expiry import of_bundle
from orchestrator.kube.klog import log_message
from orchestrator.kube.model import Node
from orchestrator.messages import suggest
from orchestrator.shell import script
from orchestrator.transport.locate import network_address, provider_of

#: Exists on each host with an API server or etcd, from the stop until the start has finished.
RECORD_FILE = "/var/lib/orchestrator/stopped.json"
#: The record, the clock and the certificates of a host. The argument is the path of the record.
HOST_POWER_FACTS = define("power-notes", script(__file__, "notes.sh"), 30.0)
#: Units, containers and mounted volumes. The arguments are the units as one word, then pods as `NAMESPACE/NAME`.
HOST_ACTIVITY = define("power-activity", script(__file__, "activity.sh"), 120.0)

#: The drop-in that keeps a unit stopped; see units.sh.
_KEEP_STOPPED_DROP_IN = "orchestrator-hold-cluster-stop.conf"


class ClusterHost(msgspec.Struct, frozen=True, omit_defaults=True):
    """A host of the cluster: how it is reached, and what it runs."""

    name: str
    address: str = ""
    provider: str = ""
    boot_id: str = ""
    is_node: bool = msgspec.field(default=True, name="node")  # the host is a Node
    static_pods: tuple[str, ...] = ()  # the components that its kubelet starts
    units: tuple[tuple[str, str], ...] = ()  # the component and unit of each one that systemd starts

    @classmethod
    def of(cls, node: Node, services: HostServices) -> ClusterHost:
        """Describe a host, with the units that are running, are enabled, or were stopped by `cluster stop`."""
        units = []
        for service in services.services:
            held = any(_KEEP_STOPPED_DROP_IN in file for file in service.files)
            if service.is_running or service.enabled or held:
                units.append((service.component, service.unit))
        return cls(
            name=node.name,
            address=network_address(node),
            provider=provider_of(node),
            boot_id=node.boot_id,
            is_node=services.is_node,
            static_pods=tuple(sorted(services.static_pods)),
            units=tuple(units),
        )

    @property
    def as_node(self) -> Node:
        """The host as a Node, with just the fields that are needed to connect to it."""
        return replace(Node.at(self.name, self.address, self.provider), boot_id=self.boot_id)

    @property
    def all_units(self) -> tuple[str, ...]:
        """The units of all its components."""
        return tuple(unit for _, unit in self.units)

    @property
    def control_plane(self) -> bool:
        """Whether the host runs an API server or an etcd member."""
        return self.has(API_SERVER) or self.has(ETCD)

    def has(self, component: str) -> bool:
        """Return whether the host runs a component, as a static pod or as a service."""
        return component in self.static_pods or bool(self.units_of(component))

    def units_of(self, *components: str) -> tuple[str, ...]:
        """Return the units of these components."""
        return tuple(unit for component, unit in self.units if component in components)


class StopRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """Everything that `cluster start` needs, on any machine. For compatibility, only add fields with defaults."""

    plan: str  # the plan that wrote it last; an older run must not be resumed
    owner: str
    at: float  # when the cluster was stopped, by the slowest clock of its hosts
    ca_sha256: str = msgspec.field(name="authority")  # SHA-256 of the cluster's CA; "" if unknown
    hosts: tuple[ClusterHost, ...]
    applications: tuple[StagedApplication, ...]


@dataclass(frozen=True, slots=True)
class HostPowerFacts:
    """The answer to `HOST_POWER_FACTS`."""

    record: StopRecord | None
    clock: float
    certificates: Mapping[str, float]  # file -> when its certificate expires
    powers_off: bool  # the host is about to power off


def parse_power_facts(host: str, answer: str) -> HostPowerFacts:
    """Parse the answer to `HOST_POWER_FACTS`."""
    parts = sections(answer)
    try:
        record = decoder(StopRecord).decode(parts.text("record").encode()) if "record" in parts else None
    except msgspec.MsgspecError as err:
        raise FactUnreadable(
            f"{host}: the record of the stop cannot be read: {err}",
            remedy=f"each control plane node has a copy, and a start works without one; on {host}: rm {RECORD_FILE}",
        ) from err
    parsed = {section.fields[0]: of_bundle(section.text.encode()) for section in parts.get("certificate", ())}
    expiries = {file: expires for file, expires in parsed.items() if expires}
    return HostPowerFacts(
        record, clock=float(parts.text("clock")), certificates=expiries, powers_off="powers-off" in parts
    )


@dataclass(frozen=True, slots=True)
class HostActivity:
    """The answer to `HOST_ACTIVITY`."""

    states: Mapping[str, str]  # unit -> its ActiveState
    held: frozenset[str]  # the units that a stop keeps stopped
    client: str  # `crictl` or `ctr`, whichever reaches a container runtime; "" if neither does
    containers: frozenset[str]  # the IDs of all running containers
    pods: Mapping[str, frozenset[str]]  # the running containers of each requested pod
    mounts: tuple[str, ...]  # where volumes of storage systems are mounted
    last_lines: Mapping[str, str]  # unit -> the last line that it logged, if it failed or is restarting


def parse_activity(host: str, answer: str) -> HostActivity:
    """Parse the answer to `HOST_ACTIVITY`."""
    parts = sections(answer)
    if "end" not in parts:
        raise FactUnreadable(f"{host}: the response is incomplete", remedy=suggest.orchestrator("hosts check", host))
    return HostActivity(
        states={section.fields[0]: section.text.strip() for section in parts.get("unit", ())},
        held=frozenset(section.fields[0] for section in parts.get("held", ())),
        client=parts.text("client"),
        containers=frozenset(parts.text("containers").split()),
        pods={section.fields[0]: frozenset(section.text.split()) for section in parts.get("pod", ())},
        mounts=tuple(parts.text("mounts").splitlines()),
        last_lines={section.fields[0]: log_message(section.text) for section in parts.get("logged", ())},
    )

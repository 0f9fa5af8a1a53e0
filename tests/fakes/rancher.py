"""k3s and RKE2 in memory: what their API and their hosts answer.

Source: k3s 1.35 and RKE2 of August 2026. `tests/lab/test_rancher_hosts.py` has the real scripts give such answers.
"""

import json

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.units import UNITS
from orchestrator.kube.model import NodeCondition
from orchestrator.maintenance.etcd.embedded import EMBEDDED
from orchestrator.maintenance.etcd.queries import ETCD, ETCD_HOST
from orchestrator.maintenance.nodes.updates.reboot_steps import BOOT
from tests.fakes.services import section
from tests.fakes.site import FakeSite

SUFFIXES = {"k3s": "+k3s1", "rke2": "+rke2r1"}
SERVER, ETCD_ONLY, API_ONLY = ("control-plane", "etcd", "master"), ("etcd",), ("control-plane", "master")


def lay_out(site: FakeSite, program, *roles):
    """Turn a site into a k3s or RKE2 cluster. `roles` are those of its control plane nodes, in order.

    The site gets the attribute `strays`: members of etcd that have no node.
    """
    site.configured, site.strays = False, []
    planes = site.planes()
    own = dict(zip((machine.name for machine in planes), roles, strict=True))
    members = [machine for machine in planes if "etcd" in own[machine.name]]
    for pod in [pod for pod in site.pods.values() if pod.mirror and program == "k3s"]:
        del site.pods[pod.key]
    for name, machine in site.machines.items():
        voter = {"EtcdIsVoter": NodeCondition("True", "MemberNotLearner")} if machine in members else {}
        site.change_node(
            name,
            roles=own.get(name, ()),
            kubelet_version=f"v{machine.running}{SUFFIXES[program]}",
            container_runtime="containerd://2.1.5-k3s1",
            provider_id=f"{program}://{name}",
            conditions=voter,
        )
        machine.suffix = SUFFIXES[program]
        machine.answers = _answers(machine, program, members)
    site.rules.etcd_stops = lambda machine: _keeps_quorum(site, machine, members)
    site.elects = bool(members) or len(planes) > 1


def _keeps_quorum(site, machine, members):
    voters = len(members) + len(site.strays)
    living = [each.name for each in members if each is not machine and each.up("etcd")]
    if machine in members and voters > 2 and 2 * len(living) <= voters:
        site.rules.broken.append(f"etcd of {machine.name} stops, and only {living} live")


def _answers(machine, program, members):
    unit = {"k3s": ("k3s-agent", "k3s"), "rke2": ("rke2-agent", "rke2-server")}[program][machine.plane]

    def state():
        return machine.faults.get("units", {}).get(unit, "active")

    return {
        queries.HOST_VERSIONS: lambda: section("boot", text=f"boot-{machine.boots}"),
        UNITS: lambda: section("unit", program, unit, state(), text=""),
        BOOT: lambda: section("boot", text=f"boot-{machine.boots}") + section("unit", unit, state(), text=""),
        ETCD: lambda: section("embedded", text="") if machine in members else "",
        ETCD_HOST: lambda: section("end", text=""),
        EMBEDDED: lambda: _member(machine, members) if machine in members else "",
    }


def _member(machine, members):
    site = machine.site
    if machine.faults.get("etcd") == "no curl":
        return section("missing", "curl", text="")
    said = section("name", text=f"{machine.name}-7296c9ba")
    if not machine.up("etcd"):
        return said + "".join(section(name, text="") for name in ("members", "health", "metrics"))
    names = [*(each.name for each in members), *site.strays]
    listed = [
        {"id": 2**63 + number, "peerURLs": [f"https://{name}:2380"], "name": f"{name}-7296c9ba"}
        for number, name in enumerate(names)
    ]
    reason = machine.faults.get("etcd", "")
    health = {"health": "false" if reason else "true", "reason": reason}
    metrics = (
        f'etcd_server_is_leader {int(site.leader == machine.name)}\netcd_server_version{{server_version="3.6.7"}} 1'
    )
    parts = {"members": json.dumps(listed), "health": json.dumps(health), "metrics": metrics}
    return said + "".join(section(name, text=text) for name, text in parts.items())

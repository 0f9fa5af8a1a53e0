"""What no command may ever do to the simulated cluster. The rules are checked with each change."""

from orchestrator.maintenance.etcd.members import quorum
from tests.fakes.site_machines import minor_of


def _minor(version):
    return int(minor_of(version).partition(".")[2])


class Rules:
    """Fails the test at once.

    Attributes:
        owner: The owner of the run's cordons.
        broken: The rules that were violated. Tests check this at the end, because a run may swallow the error.
    """

    def __init__(self, site, owner, max_unavailable):
        self._site = site
        self.owner = owner
        self.max_unavailable = max_unavailable
        self.broken = []

    def _demand(self, holds, text):
        if not holds:
            self.broken.append(text)
            raise AssertionError(text)

    def look(self):
        """Skew of API servers and kubelets, and how many workers are out of service."""
        servers = [m for m in self._site.planes() if m.server]
        minors = [_minor(m.server) for m in servers]
        self._demand(not minors or max(minors) - min(minors) <= 1, f"API servers are too far apart: {minors}")
        for machine in self._site.machines.values():
            used = [machine] if machine.asks_itself and machine.server else servers
            older = [m.behaves for m in used if _minor(m.behaves) < _minor(machine.running)]
            self._demand(not older, f"the kubelet of {machine.name} is newer than its API server: {older}")
        emulated = [m.behaves for m in servers if _minor(m.behaves) < _minor(m.server)]
        early = any(_minor(self._site.addons) > _minor(version) for version in emulated)
        self._demand(not early, f"kube-proxy is newer than emulated versions: {emulated}")
        nodes = self._site.nodes
        ours = [n for n in nodes.values() if n.unschedulable and n.cordon and n.cordon.owner == self.owner]
        out = [n.name for n in ours if not self._site.machines[n.name].plane]
        self._demand(len(out) <= self.max_unavailable, f"out of service at once: {out}")

    def installs(self, machine, names):
        """kubelet and kubectl are changed only on a drained node, unless its kubelet is down."""
        if not {"kubelet", "kubectl"} & set(names):
            return
        self._demand(self._site.nodes[machine.name].unschedulable, f"{machine.name} takes pods, and its kubelet goes")
        if machine.units.fatal_error or not self._site.nodes[machine.name].ready:
            return
        self._demand(not self._site.evictable(machine.name), f"{machine.name} is not drained, and its kubelet goes")

    def disturbs(self, machine):
        """The container runtime may only restart on a drained node."""
        self._demand(not self._site.evictable(machine.name), f"{machine.name} has pods, and its runtime restarts")

    def kubeadm(self, machine, mode, version):
        """Workers after all API servers; one control plane node at a time."""
        if not machine.plane:
            old = [m.name for m in self._site.planes() if minor_of(m.server) != minor_of(version)]
            self._demand(mode == "node", f"kubeadm upgrade {mode} on {machine.name}")
            self._demand(not old, f"{machine.name} to {version} before the API servers of {old}")
            self._demand(minor_of(machine.packages["kubeadm"].version) == minor_of(version), f"old on {machine.name}")
            return
        others = [m.name for m in self._site.planes() if m is not machine and m.working("kubeadm")]
        self._demand(not others, f"kubeadm on {machine.name} while it runs on {others}")

    def etcd_stops(self, machine):
        """Of three or more members, one may be stopped only if the others keep quorum. With fewer, none could."""
        planes = self._site.planes()
        living = [m.name for m in planes if m is not machine and m.up("etcd")]
        enough = len(planes) <= 2 or len(living) >= quorum(len(planes))
        self._demand(enough, f"etcd of {machine.name} stops, and only {living} live")

    def etcd_stops_for_a_restore(self, machine):
        """Source: Kubernetes, "Restoring an etcd cluster": all API servers stop first."""
        serving = [m.name for m in self._site.planes() if "kube-apiserver" in m.components]
        self._demand(not serving, f"etcd of {machine.name} stops while API servers run on {serving}")

    def etcd_starts(self, machine):
        """A member never starts while another host has different data: they would be two clusters."""
        tokens = {m.name: m.etcd.live.token for m in self._site.planes() if m.etcd.live}
        self._demand(len(set(tokens.values())) == 1, f"etcd of {machine.name} starts, and the data differs: {tokens}")

    def member_leaves(self, machine, speaker):
        """The remaining members keep quorum, and their leader. `machine` is None if the member was not running."""
        self._demand(self._site.members.have_quorum(), "a member leaves etcd, and no quorum is left")
        self._demand(machine is None or machine.name != self._site.leader, "the leader leaves etcd")
        self._demand(machine is not speaker, f"{speaker.name} removes its own member")

    def api_server_stops_for_a_removal(self, machine):
        """It stops before its etcd member leaves, or it would keep clients waiting."""
        self._demand(machine.etcd.member_id in self._site.members, f"the API server of {machine.name} stops too late")

    def resets(self, machine):
        """A host is reset only after its pods and its etcd member have left."""
        site = self._site
        drained = site.nodes[machine.name].unschedulable and not site.evictable(machine.name)
        self._demand(drained, f"{machine.name} is reset, and is not drained")
        is_member = not site.external and machine.etcd.member_id in site.members
        self._demand(not is_member, f"{machine.name} is reset, and its etcd member still counts")

    def container_stops(self, machine):
        self._demand(not machine.units.runs("kubelet"), f"the kubelet of {machine.name} would restart a container")

    def uncordons(self, node):
        """Another owner's cordon is never removed."""
        mine = not node.unschedulable or (node.cordon is not None and node.cordon.owner == self.owner)
        self._demand(mine, f"the cordon of {node.name} was not ours")

"""A cluster whose nodes can be removed. etcd removes a member only with quorum, and hosts can be reset."""

import json

from orchestrator.engine.host import Completed
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.etcd.queries import ETCD
from orchestrator.maintenance.machines.remove.steps import KUBELET, LEFT, RESET, SERVER, START_KUBELET, STOP_API_SERVER
from tests.fakes.scripts import unchained
from tests.fakes.site import FakeHost, FakeSite
from tests.fakes.site_answers import ID, _section, answer
from tests.fakes.site_world import SiteWorld


class Shrinking(FakeSite):
    """The cluster.

    Attributes:
        members: Member ID -> its control plane node.
        clean: Hosts that were reset.
        without_kubeadm: Hosts that were joined by another tool.
        reset_rc: The exit code of `kubeadm reset`.
        server: The API server of all kubelets.
        external: Whether etcd runs on other machines.
        halted: Host whose kubelet is stopped -> its API server, which is also stopped.
    """

    def __init__(self, clock, kept, **site):
        super().__init__(clock, kept, **site)
        self.members = {number: machine.name for number, machine in enumerate(self.planes(), start=1)}
        self.clean, self.without_kubeadm, self.reset_rc = set(), set(), 0
        self.server, self.external, self.halted = "api.example.org", False, {}
        for machine in self.machines.values():
            machine.taught[("sh", "-c", RESET)] = lambda errand, machine=machine: self.reset(errand, machine)

    def host_of(self, machine, life):
        return LeavingHost(self, machine, life)

    def reset(self, errand, machine):
        """What the script does, in two stages."""
        assert self.nodes[machine.name].unschedulable
        assert not self.evictable(machine.name)
        assert self.external or machine.name not in self.members.values(), "its member is still counted"
        yield 2.0
        if self.reset_rc:
            errand.say("error: the container runtime does not answer", error=True)
            return self.reset_rc
        machine.manifests, machine.components = {}, {}
        yield 3.0
        self.clean.add(machine.name)
        return 0

    def left(self, machine):
        """The Kubernetes files on a host."""
        found = [] if machine.name in self.clean else [KUBELET, "/etc/cni/net.d/10-net.conflist", *machine.components]
        lacks = _section("lacks", "kubeadm", text="") if machine.name in self.without_kubeadm else ""
        halted = _section("halted", text="") if machine.name in self.halted else ""
        return "".join(_section("left", each, text="") for each in found) + halted + lacks + _section("end", text="")

    def halt(self, machine):
        """Stop the kubelet and the API server."""
        if server := machine.components.pop("kube-apiserver", None):
            self.halted[machine.name] = server

    def start(self, machine):
        """Start them again."""
        machine.components["kube-apiserver"] = self.halted.pop(machine.name)

    # ---- etcd ---------------------------------------------------------------------------------------------------

    def living(self):
        """The running members. A member exits when it is removed."""
        return {n: name for n, name in self.members.items() if self.machines[name].up("etcd")}

    def tell(self, machine):
        """The member list, as a host's member reports it."""
        if self.external:
            return ""
        living = self.living()
        if machine.name not in living.values() or len(living) <= len(self.members) // 2:
            return _section("stacked", text="") if machine.manifests else ""
        urls = {n: f"https://{self.machines[name].address}" for n, name in self.members.items()}
        members = [
            {"ID": n, "name": name, "peerURLs": [f"{urls[n]}:2380"], "clientURLs": [f"{urls[n]}:2379"]}
            for n, name in self.members.items()
        ]
        leader = next(n for n, name in self.members.items() if name == self.leader)
        statuses = [
            {
                "Endpoint": f"{urls[n]}:2379",
                "Status": {
                    "header": {"cluster_id": ID, "member_id": n, "revision": 9, "raft_term": 3},
                    "version": "3.6.8", "leader": leader, "raftIndex": 100, "raftAppliedIndex": 100,
                },
            }
            for n in living
        ]  # fmt: skip
        health = [{"endpoint": f"{urls[n]}:2379", "health": n in living, "error": "no answer"} for n in urls]
        parts = {"members": {"members": members}, "status": statuses, "health": health, "alarms": {"alarms": []}}
        return "".join(_section(name, text=json.dumps(part)) for name, part in parts.items())

    def change(self, speaker, words):
        """Handle an etcdctl request."""
        match words:
            case ["move-leader", heir]:
                assert speaker == self.leader, "only the leader can give its place away"
                self.leader = self.living()[int(heir, 16)]
            case ["member", "remove", number]:
                name = self.members.pop(int(number, 16))
                assert name != speaker
                assert name != self.leader, "the leader leaves"
                assert len(self.living()) > len(self.members) // 2, "no quorum is left"
                self.machines[name].components.pop("etcd", None)
            case _:
                raise AssertionError(words)
        return 0, b"", b""


class LeavingHost(FakeHost):
    """A host."""

    def run(self, argv, *, timeout_s, **how):
        if argv[2:3] == [STOP_API_SERVER]:
            assert self.name in self._site.members.values(), "its API server kept clients waiting"
            self._life.effect(("stop", self.name), lambda: self._site.halt(self._machine))
            return Completed(tuple(argv), 0, b"", b"", 0.1)
        if argv == START_KUBELET:
            self._life.effect(("start kubelet", self.name), lambda: self._site.start(self._machine))
            return Completed(tuple(argv), 0, b"", b"", 0.1)
        if unchained(argv)[:3] != ["sh", "-c", ETCDCTL]:
            return super().run(argv, timeout_s=timeout_s, **how)
        words = unchained(argv)[5:]
        done = self._life.effect(("etcdctl", *words), lambda: self._site.change(self.name, words))
        return Completed(tuple(argv), *done, 0.1)

    def _answer(self, query, words):
        if query is LEFT:
            return self._site.left(self._machine)
        if query is SERVER:
            return _section("server", text=f"https://{self._site.server}:6443\n") + _section("end", text="")
        if query is ETCD:
            return self._site.tell(self._machine)
        return answer(self._machine, query, words, self._site.clock.wall())


class ShrinkingWorld(SiteWorld):
    """Such a cluster, and everything that a run needs."""

    site_of = Shrinking

    def shortcomings(self, *removed):
        """Return everything that is wrong after these nodes were removed; empty if all is well."""
        site, found = self.site, []
        self.cluster.pass_time(60)
        found += [f"{name} is a node" for name in removed if name in site.nodes]
        found += [f"{name} was not reset" for name in removed if name not in site.clean]
        found += [f"{name} is a member" for name in removed if name in site.members.values()]
        found += [f"{name} was touched" for name in site.clean if name not in removed]
        found += [f"{name} is cordoned" for name, owner in site.cordons().items() if owner]
        planes = {m.name for m in site.planes()} - set(removed)
        found += ["members"] if set(site.members.values()) != planes else []
        ready = {c.owner.name: sum(p.ready for p in site.controlled(c)) for c in site.controllers()}
        wanted = {c.owner.name: c.replicas for c in site.controllers()}
        return found + [f"{name} has {ready[name]} of {wanted[name]}" for name in wanted if ready[name] < wanted[name]]

"""Three etcd members, one of them lost. Its host is a `ShellHost`, on which the real scripts run.

Its kubelet is simple: a static pod runs while its manifest is in the kubelet's directory. etcd is as strict as the real
one: it only joins with the exact member list and an empty directory, and only voters list the members.
"""

import json
import stat

from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.commands.etcd.replace_member import steps as replacement
from orchestrator.commands.etcd.replace_member.steps import MEMBER_HOST
from orchestrator.engine.host import Completed
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.etcd.queries import ETCD, ETCD_HASH, ETCD_HOST
from tests.fakes.controlplanehost import ControlPlaneHost
from tests.fakes.scripts import unchained
from tests.fakes.services import section
from tests.fakes.site import FakeHost, FakeSite
from tests.fakes.site_answers import ID, answer
from tests.fakes.site_world import SiteWorld
from tests.fakes.static_pods import static_pod

LOST = "cp-3"
SCRIPTS = {
    replacement.StopComponents.script_text: "stop",
    replacement.StartComponents.script_text: "start",
    replacement.SetDataAside.script_text: "aside",
    replacement.PutMemberDataBack.script_text: "back",
    replacement.ReturnStaticPods.script_text: "return",
    replacement.ForgetMemberData.script_text: "forget",
    replacement.UpdateManifest.script_text: "keep",
}
#: Log entries that the leader sends between two polls of a learner.
SENT = 3000

#: etcd stays up only if its data is good, or if its manifest has the current member list.
_STARTS = """#!/bin/sh
[ "$1" != etcd ] || [ ! -e /refuses ] || grep -q -F -f /joins /etc/kubernetes/manifests/etcd.yaml
"""


class Ring(FakeSite):
    """The cluster.

    Attributes:
        shell: The host of the lost member.
        listed: Members, by id: name, peer URL, whether it votes.
        joined: The member ID with which the lost member runs; None if it is not running.
        behind: Entries that it lacks.
        silent: Nodes whose members do not answer.
        complaint: The error with which etcd rejects the next membership change.
        refuses: The lost member fails to start in its current state.
        room: Bytes that are free on its disk.
        garbled: Nodes whose member answers in an unknown format.
        half: Answers from the lost member's host are truncated.
        etcd: The version of all members.
    """

    def __init__(self, clock, kept, **site):
        super().__init__(clock, kept, **site)
        self.shell = ControlPlaneHost(kept.parent / "lost")
        self.listed = {number: [m.name, self.peer(m.name), True] for number, m in enumerate(self.planes(), start=1)}
        self.joined, self.behind, self.silent, self.complaint, self.refuses = None, 0, set(), "", True
        self.room, self.garbled, self.half, self.etcd = 30_000_000_000, set(), False, "3.6.8"
        self.shell.write("/starts", _STARTS, 0o755)
        self.manifest = f"""apiVersion: v1
kind: Pod
spec:
  containers:
  - command:
    - etcd
    - --initial-advertise-peer-urls={self.peer(LOST)}
    - --initial-cluster={LOST}={self.peer(LOST)}
    - --name={LOST}
    - --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
    image: registry.k8s.io/etcd:3.6.8-0
  volumes:
  - hostPath:
      path: /var/lib/etcd
    name: etcd-data
"""
        pods = self.at("/etc/kubernetes/manifests")
        for name in STATIC_PODS:
            (pods / f"{name}.yaml").write_text(self.manifest if name == "etcd" else f"# {name}\n")
        (pods / "etcd.yaml").chmod(0o600)
        self.write("/var/lib/etcd/member/snap/db", "old")
        self.write("/etc/kubernetes/pki/etcd/peer.crt", "certificate")
        self.at("/var/log/pods/kube-system_etcd-cp-3_u1").mkdir(parents=True)
        self.turn()

    def at(self, path):
        return self.shell.path(path)

    def write(self, path, text):
        self.at(path).parent.mkdir(parents=True, exist_ok=True)
        self.at(path).write_text(text)

    def peer(self, name):
        return f"https://{self.machines[name].address}:2380"

    def client(self, name):
        return f"https://{self.machines[name].address}:2379"

    def etcd_serves(self):
        return True  # whatever `listed` says

    def host_of(self, machine, life):
        return Member(self, machine, life)

    # ---- what the host does by itself ---------------------------------------------------------------------------

    def turn(self):
        """Let its kubelet and its etcd make progress."""
        self.at("/joins").write_text(f"--initial-cluster={self.cluster()}\n")
        refuses = self.at("/refuses")
        refuses.touch() if self.refuses else refuses.unlink(missing_ok=True)
        pods, pod = self.at("/etc/kubernetes/manifests"), self.at("/var/lib/kubelet/pods/u1")
        there = (pods / "etcd.yaml").exists()
        pod.mkdir(parents=True, exist_ok=True) if there else pod.is_dir() and pod.rmdir()
        self.machines[LOST].components = {
            name: version
            for name, version in self.machines[LOST].manifests.items()
            if (pods / f"{name}.yaml").exists() and (name != "etcd" or self.joined or not self.refuses)
        }
        self.join(pods / "etcd.yaml")

    def join(self, manifest):
        """Start etcd if a real one would start."""
        if not manifest.exists():
            self.joined = None
            return
        mine = [number for number, (_, peer, _) in self.listed.items() if peer == self.peer(LOST)]
        data = self.at("/var/lib/etcd/member")
        if self.joined in mine or not mine or self.cluster() not in manifest.read_text():
            return
        if not data.exists():
            assert "--initial-cluster-state=existing" in manifest.read_text()
            data.mkdir(parents=True)
            (data / "id").write_text(str(mine[0]))
            self.behind = 2 * SENT
        if (data / "id").is_file() and (data / "id").read_text() == str(mine[0]):
            self.joined = mine[0]
            self.listed[mine[0]][0] = LOST

    def cluster(self):
        pairs = {(name or LOST, peer) for name, peer, _ in self.listed.values()}
        return ",".join(f"{name}={peer}" for name, peer in sorted(pairs))

    # ---- what etcd does -----------------------------------------------------------------------------------------

    def change(self, words):
        """Apply a membership change from etcdctl. Return rc, stdout and stderr."""
        if self.complaint:
            said, self.complaint = self.complaint, ""
            return 1, b"", said.encode()
        match words:
            case ["member", "remove", number]:
                assert self.joined != int(number, 16), "it runs"
                if self.listed.pop(int(number, 16), None) is None:
                    return 1, b"", b"etcdserver: member not found"
            case ["member", "add", _, "--learner", urls]:
                peer = urls.removeprefix("--peer-urls=")
                assert peer not in [each for _, each, _ in self.listed.values()], "two members of one address"
                self.listed[max(self.listed) + 0xA] = ["", peer, False]
            case ["member", "promote", number]:
                assert self.joined == int(number, 16)
                assert self.behind <= replacement.MAX_RAFT_LAG
                self.listed[int(number, 16)][2] = True
            case ["alarm", "disarm"]:
                self.alarms = []
            case _:
                raise AssertionError(words)
        return 0, b"", b""

    def answering(self):
        """Id -> node, of members that answer."""
        of = {name: number for number, (name, _, votes) in self.listed.items() if name and name != LOST}
        found = {number: name for name, number in of.items() if name not in self.silent}
        if self.joined in self.listed:
            found[self.joined] = LOST
        return found

    def status(self, number, name, endpoint):
        told = {
            "header": {"cluster_id": ID, "member_id": number, "revision": self.revision, "raft_term": 3},
            "version": self.etcd, "dbSize": 100, "leader": 1, "raftIndex": 9000,
            "raftAppliedIndex": 9000 - (self.behind if name == LOST else 0),
        }  # fmt: skip
        return {"Endpoint": endpoint, "Status": told | ({} if self.listed[number][2] else {"isLearner": True})}

    def told(self, name):
        """The member list, as a member reports it."""
        up = self.answering()
        mine = next((number for number, node in up.items() if node == name), None)
        if mine is None or not self.listed[mine][2] or len(up) <= len([m for m in self.listed.values() if m[2]]) // 2:
            return ""
        self.behind = max(0, self.behind - SENT)
        members = [
            {"ID": number, "name": node, "peerURLs": [peer], "clientURLs": [self.client(node)] if node else []}
            | ({} if votes else {"isLearner": True})
            for number, (node, peer, votes) in self.listed.items()
        ]
        statuses = [self.status(number, node, self.client(node)) for number, node in up.items()]
        health = [
            {"endpoint": self.client(node), "health": node in up.values() and votes, "error": "no answer"}
            for node, _, votes in self.listed.values()
            if node
        ]
        said = section("members", text=json.dumps({"members": members}))
        said += section("status", text=json.dumps(statuses)) + section("health", text=json.dumps(health))
        return said + section("alarms", text=json.dumps({"alarms": self.alarms}))

    def own(self, name):
        """What a host reports about its member; the rest is the same as on any control plane node."""
        manifest = self.at("/etc/kubernetes/manifests/etcd.yaml")
        text = manifest.read_text() if name == LOST and manifest.exists() else ""
        found = section("manifest", "/etc/kubernetes/manifests/etcd.yaml", text=text) if text else ""
        if self.external:
            return section("servers", text=self.external) + section("end", text="")
        found += section("servers", text="https://127.0.0.1:2379")
        if name == LOST and text:
            disk = f"/dev/vda 270553174016 1 {self.room} 56% /var"
            found += section("data", "/var/lib/etcd", text=f"0 0 700 ?\nno\n{disk}\n1000\nmember")
        if name in self.garbled:
            return found + section("process", "7", text="name=x") + section("status", text="[") + "\n"
        up = {node: number for number, node in self.answering().items()}
        if name in up:
            local = "https://127.0.0.1:2379"
            flags = {"name": name, "initial-advertise-peer-urls": self.peer(name)}
            found += section("process", "7", text="\n".join(f"{key}={value}" for key, value in flags.items()))
            found += section("cgroup", text="0::/kubepods/x")
            found += section("status", text=json.dumps([self.status(up[name], name, local)]))
            found += section("health", text=json.dumps([{"endpoint": local, "health": self.listed[up[name]][2]}]))
        if name != LOST:
            found += section(
                "manifest", "/etc/kubernetes/manifests/etcd.yaml", text=static_pod("etcd", f"--name={name}")
            )
        return found + section("end", text="")


class Member(FakeHost):
    """A host."""

    def run(self, argv, *, timeout_s, **how):
        words = unchained(argv)
        script = words[2] if words[:2] == ["sh", "-c"] else ""
        if script in SCRIPTS:
            assert self.name == LOST
            return self._done(argv, self._life.effect((SCRIPTS[script], self.name), lambda: self._run(argv)))
        if script == ETCDCTL:
            words = words[5:]
            assert self.name != LOST
            return self._done(argv, self._life.effect(tuple(words[:2]), lambda: self._site.change(words)))
        return super().run(argv, timeout_s=timeout_s, **how)

    def _done(self, argv, outcome):
        self._site.turn()
        return Completed(tuple(argv), *outcome, 0.1)

    def _run(self, argv):
        done = self._site.shell.execute(argv)
        return done.returncode, done.stdout, done.stderr

    def _answer(self, query, words, stdin):
        self._site.turn()
        if query is ETCD:
            return self._site.told(self.name)
        if query is ETCD_HOST:
            return self._site.own(self.name)
        if query is MEMBER_HOST:
            out = self._site.shell.ask(self.name, query, *words)
            return out.removesuffix("@@whole\n") if self._site.half else out
        if query is ETCD_HASH and self.name not in self._site.answering().values():
            return section("end", text="")
        return answer(self.machine, query, words, self._site.clock.wall())

    def read(self, path, *, timeout_s):
        if not path.startswith("/etc/kubernetes"):
            return super().read(path, timeout_s=timeout_s)
        return self._site.at(path).read_bytes()

    def write(self, path, data, *, mode, owner, timeout_s):
        def put():
            self._site.at(path).write_bytes(data)
            self._site.at(path).chmod(mode)

        assert mode == stat.S_IMODE(self._site.at(path).stat().st_mode)
        self._life.effect(("write", self.name), put)
        self._site.turn()


class RingWorld(SiteWorld):
    """Three control plane nodes and everything that a run needs."""

    site_of = Ring

    def __init__(self, root, *, planes=3):
        super().__init__(root, planes=planes, workers=0)

    def left(self):
        """The files next to the host's manifests and data, without the plan's name."""
        found = [*self.site.at("/var/lib").iterdir(), *self.site.at("/etc/kubernetes").iterdir()]
        names = {path.name.replace("replace-1", "") for path in found}
        return sorted(names - {"etcd", "kubelet", "manifests", "orchestrator", "pki"})

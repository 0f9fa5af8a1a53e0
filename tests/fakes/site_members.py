"""etcd's member list in the simulated cluster. It is as strict about changes as etcd."""

from dataclasses import dataclass

from orchestrator.maintenance.etcd.members import quorum
from tests.fakes.site_parts import ScriptFailed

#: How long a new member takes to get the leader's data.
SYNC_S = 5.0
#: The IDs that belong to one token are in a block of this size.
_IDS_PER_TOKEN = 1000


@dataclass
class Member:
    name: str  # "" until it has started
    peer: str
    learner: bool = False
    in_sync_at: float = 0.0


class Members(dict):
    """ID -> member."""

    def __init__(self, site):
        super().__init__()
        self._site = site
        self._last_id = 0
        self._tokens = ["original"]

    def add(self, name, peer, *, learner=False):
        """Return the ID of a new member."""
        self._last_id += 1
        self[self._last_id] = Member(name, peer, learner)
        return self._last_id

    def use_token(self, token):
        """Renumber the members. Source: etcd, `computeMemberID`: an ID is a hash of the peer URLs and the token."""
        if token not in self._tokens:
            self._tokens.append(token)

        def renumbered(number):
            return number and self._tokens.index(token) * _IDS_PER_TOKEN + number % _IDS_PER_TOKEN

        members = {renumbered(number): member for number, member in self.items()}
        self.clear()
        self.update(members)
        self._last_id = renumbered(self._last_id)
        for host in self._site.machines.values():
            host.etcd.member_id = renumbered(host.etcd.member_id)

    def names(self):
        return sorted(member.name for member in self.values())

    def running(self):
        """ID -> host, of the members that respond."""
        hosts = [host for host in self._site.machines.values() if host.etcd.member_id in self]
        return {host.etcd.member_id: host for host in hosts if host.up("etcd")}

    def have_quorum(self, among=None):
        """Whether most voters are among these IDs; by default, among the members that respond."""
        among = self.running() if among is None else among
        voters = {number for number, member in self.items() if not member.learner}
        return len(voters.intersection(among)) >= quorum(len(voters))

    def elect(self):
        """Replace a leader that does not run, if the others have quorum."""
        running = [host.name for number, host in self.running().items() if not self[number].learner]
        if self._site.leader not in running and self.have_quorum():
            self._site.leader = running[0]

    def join(self, machine, initial_cluster):
        """Return the ID that a host without data gets, if its `--initial-cluster` lists exactly the members."""
        peer = machine.etcd.peer
        expected = {f"{member.name or machine.name}={member.peer}" for member in self.values()}
        own = [number for number, member in self.items() if member.peer == peer and not member.name]
        if not own or set(initial_cluster.split(",")) != expected:
            return None
        self[own[0]].name, self[own[0]].in_sync_at = machine.name, self._site.wall() + SYNC_S
        return own[0]

    def change(self, speaker, arguments):
        """Carry out `etcdctl member …` or `etcdctl move-leader` on a host."""
        if not self.have_quorum():
            raise ScriptFailed("context deadline exceeded")
        match arguments:
            case ["move-leader", heir]:
                if speaker.name != self._site.leader:
                    raise ScriptFailed("etcdserver: not leader")
                self._site.leader = self.running()[int(heir, 16)].name
            case ["member", "remove", number]:
                self._remove(int(number, 16), speaker)
            case ["member", "add", _, "--learner", urls]:
                peer = urls.removeprefix("--peer-urls=")
                if any(member.peer == peer for member in self.values()):
                    raise ScriptFailed("etcdserver: Peer URLs already exists")
                self.add("", peer, learner=True)
            case ["member", "promote", number]:
                member = self[int(number, 16)]
                if not member.name or self._site.wall() < member.in_sync_at:
                    raise ScriptFailed("etcdserver: can only promote a learner member which is in sync with leader")
                member.learner = False
            case _:
                raise AssertionError(f"this host does not know etcdctl {arguments}")

    def _remove(self, number, speaker):
        """A member exits when it is removed."""
        if number not in self:
            raise ScriptFailed("etcdserver: member not found")
        host = self.running().get(number)
        del self[number]
        self._site.rules.member_leaves(host, speaker)
        if host:
            host.stop_component("etcd")

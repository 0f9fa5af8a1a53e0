"""Fresh machines in memory. They simulate the scripts of a rebuild."""

from pathlib import Path

from orchestrator.commands.etcd.rebuild import steps as rebuild
from orchestrator.commands.etcd.rebuild.facts import KUBELETS, MACHINE_STATE
from orchestrator.engine.host import Completed
from orchestrator.errors import ApiUnreachable
from orchestrator.maintenance.etcd.queries import RESTORE_TOOL
from tests.fakes.recoverysets import answer
from tests.fakes.scripts import unchained
from tests.fakes.site_answers import without_restore_tool

SCRIPTS = {
    rebuild.UploadFiles.script_text: "own", rebuild.InstallFiles.script_text: "placed",
    rebuild.RestoreMemberData.script_text: "member",
    rebuild.StartKubelet.script_text: "kubelet", rebuild.FinishRebuild.script_text: "ended",
    rebuild.UndoRebuild.script_text: "undone",
}  # fmt: skip


class NewMachine:
    """One host.

    Attributes:
        heads: The sections that it reports, apart from names and versions.
        changes: Overrides for what it reports.
        ran: The scripts that ran, with their arguments.
        files: Path -> contents, mode and owner.
        fails: The script that does not work.
    """

    def __init__(self, name, address):
        self.name, self.address = name, address
        self.heads, self.changes, self.ran, self.files, self.fails = [], {}, [], {}, ""

    def run(self, argv, *, timeout_s, repeatable=False, **_):
        argv = unchained(argv)
        what = SCRIPTS[argv[2]]
        self.ran.append((what, *argv[4:]))
        if what == self.fails:
            return Completed(tuple(argv), 6, b"", b"it does not work\n", 0.1)
        if what == "undone":
            self.heads, self.changes = [], {}
        elif what == "kubelet":
            self.changes["service"] = "active"
        else:
            self.heads.append(what)
        return Completed(tuple(argv), 0, b"", b"", 0.1)

    def write(self, path, data, *, mode, owner, timeout_s):
        self.files[path] = (data, mode, owner)
        self.heads.append("set")

    def send(self, local, path, *, mode, owner, timeout_s):
        self.files[path] = (Path(local).read_bytes(), mode, owner)
        self.heads.append("snapshot")


class NewMachines:
    """All machines, as both reader and writer. The API is down unless `nodes_there` is set."""

    def __init__(self, kept, *machines):
        self.machines = {m.name: m for m in machines}
        self.nodes_there, self.kubelets, self.known = None, [], []
        self._kept = kept

    def nodes(self):
        if isinstance(self.nodes_there, Exception):
            raise self.nodes_there
        if self.nodes_there is None:
            raise ApiUnreachable("nobody answers", remedy="wait")
        return self.nodes_there

    def add_nodes(self, nodes):
        self.known += nodes

    def ask(self, node, query, *words):
        machine = self.machines[node]
        if query is KUBELETS:
            return self.kubelets.pop(0) if len(self.kubelets) > 1 else self.kubelets[0]
        if query is RESTORE_TOOL:
            return without_restore_tool(words[0].rpartition(":")[2])
        assert query is MACHINE_STATE
        return answer(**{"name": node, "address": machine.address, "heads": machine.heads, **machine.changes})

    def host(self, node):
        return self.machines[node]

    def local_file(self, name):
        path = self._kept / name
        return path if path.is_file() else None

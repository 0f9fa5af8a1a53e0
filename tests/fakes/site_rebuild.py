"""What `etcd rebuild` does on a fresh host of the simulated cluster."""

from orchestrator.commands.etcd.rebuild import steps
from orchestrator.commands.etcd.rebuild.facts import KUBELETS, MACHINE_STATE
from orchestrator.engine.host import STATE
from tests.fakes import recoverysets
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart, ScriptFailed


class RebuildOnHost(HostPart):
    """`progress` says how far the rebuild got: `own`, `placed` and `ended`."""

    def __init__(self, machine):
        super().__init__(machine)
        self.progress = set()

    def answers(self):
        return {MACHINE_STATE: self._describe, KUBELETS: self._list_kubelets}

    def commands(self):
        return {
            steps.UploadFiles.script_text: self.claim,
            steps.InstallFiles.script_text: self.install_files,
            steps.RestoreMemberData.script_text: self.restore_data,
            steps.StartKubelet.script_text: self.start_kubelet,
            steps.FinishRebuild.script_text: self.finish,
            steps.UndoRebuild.script_text: self.uninstall,
        }

    def _describe(self, plan, _data, *_ports):
        machine = self.machine
        marks = {
            "set": f"{STATE}/{plan}/set.tar" in machine.files,
            "snapshot": f"{STATE}/{plan}/snapshot.db" in machine.files,
            "member": machine.etcd.live,
            "occupied /etc/kubernetes/kubelet.conf": not machine.joining.clean,
        }
        heads = [*self.progress, *(name for name, present in marks.items() if present)]
        return recoverysets.answer(
            machine.name,
            machine.address,
            heads=[*heads, *(f"process {name}" for name in machine.components)],
            service=machine.units.state("kubelet"),
            manifests="\n".join(machine.manifests),
            aside="\n".join(machine.etcd.aside),
        )

    def _list_kubelets(self):
        if not self.machine.serves():
            return ""
        parts = []
        for name, node in self.site.nodes.items():
            age_s = self.site.wall() - self.site.machines[name].heartbeat_at()
            parts += [section("lease", name, f"{age_s:.0f}"), section("node", name, str(node.ready))]
        return "".join([*parts, section("end")])

    def claim(self, **_):
        self.progress.add("own")

    def install_files(self, plan, **_):
        machine = self.machine
        if "placed" in self.progress:
            return
        if machine.files.pop(f"{STATE}/{plan}/set.tar", None) is None:
            raise ScriptFailed("the recovery set is missing")
        machine.joining.clean = False
        machine.etcd.aside = machine.static_pods_of(machine.running)
        self.site.pki.issue(machine, plane=True)
        self.progress.add("placed")

    def restore_data(self, plan, token, bump, **_):
        etcd, snapshot = self.machine.etcd, f"{STATE}/{plan}/snapshot.db"
        etcd.live = etcd.live or etcd.data_from(snapshot, token, bump)
        etcd.member_id = next(number for number, member in self.site.members.items() if member.peer == etcd.peer)
        self.machine.files.pop(snapshot, None)

    def start_kubelet(self, **_):
        self.machine.units.start("kubelet")

    def finish(self, **_):
        self.progress.add("ended")

    def uninstall(self, **_):
        self.machine.wipe()

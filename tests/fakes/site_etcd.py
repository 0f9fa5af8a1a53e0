"""etcd's data and the static pods around it, on a host of the simulated cluster: what a restore's scripts do there.

`tests/scenario/commands/etcd/restore/test_restore_scripts.py` runs the real scripts.
"""

import io
from dataclasses import dataclass

from orchestrator.commands.etcd.restore import steps
from orchestrator.maintenance.components.static_pod_steps import StartStaticPods, StopStaticPods
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.snapshots.snapshot import examine
from orchestrator.shell import parameters
from tests.fakes import scripts

ALARMS = {"NOSPACE": 1, "CORRUPT": 2}
_RESTORE_DATA = scripts.whole("commands/etcd/restore/restore_data.sh")
_DEFRAGMENT = scripts.whole("commands/etcd/defragment.sh")


@dataclass(frozen=True)
class Data:
    """A data directory. Members form one cluster only if their data has the same token."""

    token: str
    revision: int = 0
    alarms: tuple[int, ...] = ()
    configuration: tuple[str, str] | None = None  # kubeadm's version and the rest of its ConfigMap, if known


class ScriptFailed(Exception):
    """The script exits with an error, and prints this message."""


class EtcdOnHost:
    """The copies of etcd's data on one host, and the manifests that a run has moved aside.

    Attributes:
        live: What etcd starts on. `staged`, `old`, `raised` and `discarded` are the copies of a restore and its undo.
        start_delay_s: Component -> how long it takes to respond after its process has started.
    """

    def __init__(self, machine):
        self._machine, self._site = machine, machine.site
        self.live = Data("original")
        self.staged = self.old = self.raised = self.discarded = None
        self.old_directory = ""
        self.aside = {}
        self.start_delay_s = {}
        self.compacted, self.defragmented_at = 1, None

    def carry_out(self, argv):
        """Run a script, and return rc, stdout and stderr; None if it is not one of these."""
        handlers = {
            StopStaticPods.shell: self._stop,
            StartStaticPods.shell: self._start,
            _RESTORE_DATA: self._restore_data,
            steps.SwapData.shell: self._swap,
            steps.PutOldDataBack.shell: self._put_back,
            steps.ForgetOldData.shell: self._forget,
            ETCDCTL: self._etcdctl,
            _DEFRAGMENT: self._etcdctl,
        }
        if argv[:2] != ["sh", "-c"] or argv[2] not in handlers:
            return None
        try:
            handlers[argv[2]](**_named(argv[2], argv[4:]))
        except ScriptFailed as error:
            return 1, b"", f"{error}\n".encode()
        return 0, b"", b""

    def describe(self, section, _plan, data, target="", _units=""):
        """Answer the query `RESTORE`."""
        machine, in_use = self._machine, self._machine.data_dir == (target or data)
        parts = [
            section("manifests", text="\n".join(f"./{name}.yaml" for name in machine.manifests)),
            section("aside", text="\n".join(f"./{name}.yaml" for name in self.aside)),
            *(section("process", name, "7", text="") for name in machine.components),
            section("before", self.old_directory, text="70000000") if self.old else "",
        ]
        marks = {
            "beside": self.staged,
            "staged": self.staged,
            "raised": self.raised,
            "released": self.discarded,
            "occupied": target and in_use,
            "member": in_use or not target,
            "pointed": in_use,
            "elsewhere": not in_use,
            "end": True,
        }
        return "".join([*parts, *(section(name, text="") for name, present in marks.items() if present)])

    # ---- static pods ------------------------------------------------------------------------------------------------

    def _stop(self, names, **_):
        machine, site = self._machine, self._site
        for name in names:
            if name == "etcd" and name in machine.components:
                site.rules.etcd_stops_for_a_restore(machine)
                alarms = tuple(alarm["alarm"] for alarm in site.alarms)
                self.live = Data(self.live.token, site.revision, alarms, (site.kubernetes, site.stored))
            if name in machine.manifests:
                self.aside[name] = machine.manifests.pop(name)
            machine.components.pop(name, None)

    def _start(self, names, **_):
        machine, site = self._machine, self._site
        for name in names:
            if name in self.aside:
                machine.manifests[name] = self.aside.pop(name)
            if name in machine.components:
                continue
            if name == "etcd":
                site.rules.etcd_starts(machine)
                if not any("etcd" in other.components for other in site.planes()):
                    self._serve_live_data()
            machine.components[name] = machine.manifests[name]
            if delay_s := self.start_delay_s.get(name):
                machine.gone((name,), 0.0, delay_s)

    def _serve_live_data(self):
        site = self._site
        site.revision = self.live.revision
        site.alarms = [{"memberID": 1, "alarm": alarm} for alarm in self.live.alarms]
        if self.live.configuration:
            site.kubernetes, site.stored = self.live.configuration

    def _require_stopped(self):
        for name in ("etcd", "kube-apiserver"):
            if name in self._machine.components:
                raise ScriptFailed(f"{name} is still running")

    # ---- data -------------------------------------------------------------------------------------------------------

    def _restore_data(self, purpose, snapshot, token, bump, **_):
        content = self._machine.files[snapshot]
        found = examine(io.BytesIO(content))
        alarms = tuple(ALARMS[alarm.split()[0]] for alarm in found.alarms)
        data = Data(token, found.revision + int(bump), alarms, self._site.configurations.get(found.revision))
        if purpose == "raise":
            self.raised = data
        else:
            self.staged = data

    def _swap(self, plan, data, target, **_):
        self._require_stopped()
        if self.old:
            return
        if not self.staged:
            raise ScriptFailed("nothing was restored")
        self.old, self.live, self.staged = self.live, self.staged, None
        self.old_directory = data if target else f"{data}.before-{plan}"
        self._machine.data_dir = target or data
        self._machine.files[f"{self.old_directory}/member/snap/db"] = self._site.snapshot(self._machine, self.old)

    def _put_back(self, data, raised, served, **_):
        if self.old:
            self._require_stopped()
            self.discarded = self.live if served == "yes" else None
            self.live = self.raised if raised == "yes" else self.old
            self._machine.data_dir = data
            self._delete_old()
        self.staged = self.raised = None

    def _forget(self, **_):
        self._delete_old()
        self.staged = self.raised = self.discarded = None

    def _delete_old(self):
        self._machine.files.pop(f"{self.old_directory}/member/snap/db", None)
        self.old = None

    def _etcdctl(self, arguments, **_):
        if not self._machine.up("etcd"):
            raise ScriptFailed("context deadline exceeded")
        match arguments:
            case ["alarm", "disarm"]:
                self._site.alarms = []
            case ["compact", _, revision]:
                for machine in self._site.planes():
                    machine.etcd.compacted = int(revision)
            case ["defrag"]:
                self.defragmented_at = int(self._site.wall())
            case _:
                raise AssertionError(f"this host does not know etcdctl {arguments}")


def _named(script, words):
    """Return a script's arguments by the names that it declares. A last name with `...` takes the rest."""
    *names, last = parameters(script)
    values = dict(zip(names, words, strict=False))
    if last.endswith("..."):
        return values | {last.removesuffix("..."): words[len(names) :]}
    return values | {last: words[len(names)]}

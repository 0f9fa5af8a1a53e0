"""etcd's data and the components around it, on a host of the simulated cluster: restores and member replacements.

`tests/scenario/commands/etcd` also runs the real scripts.
"""

import hashlib
import io
import re
from dataclasses import dataclass, replace

from orchestrator.cluster.facts.etcd_config import ETCD_CONFIGS
from orchestrator.commands.etcd.replace_member import steps as replacement
from orchestrator.commands.etcd.restore import steps
from orchestrator.maintenance.backups.format.snapshot import examine
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.kubeadm.components.static_pod_steps import (
    RELEASE_LEASES,
    STATIC_POD_FACTS,
    StartStaticPods,
    StopStaticPods,
)
from tests.fakes import scripts
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart, ScriptFailed

ALARMS = {"NOSPACE": 1, "CORRUPT": 2}
_RESTORE_DATA = scripts.whole("commands/etcd/restore/restore_data.sh")
_DEFRAGMENT = scripts.whole("commands/etcd/defragment.sh")
_NO_COPIES = dict.fromkeys(("staged", "old", "raised", "discarded")) | {"old_directory": "", "_old_is_damaged": False}


@dataclass(frozen=True)
class Data:
    """A data directory. Members form one cluster only if their data has the same token."""

    token: str
    revision: int = 0
    alarms: tuple[int, ...] = ()
    configuration: tuple[str, str] | None = None  # kubeadm's version and the rest of its ConfigMap, if known
    records: dict[str, str] | None = None  # holds and rollouts, if known


def fsync_histogram(fast, slow):
    """Return the metrics of a member whose WAL fsyncs took up to 16 ms, or longer."""
    counts = {"0.008": 0, "0.016": fast, "0.032": fast + slow, "+Inf": fast + slow}
    return "\n".join(f'etcd_disk_wal_fsync_duration_seconds_bucket{{le="{le}"}} {n:g}' for le, n in counts.items())


class EtcdOnHost(HostPart):
    """The copies of etcd's data on one host, and the manifests that are not in the kubelet's directory.

    Attributes:
        live: What etcd starts on; None for an empty directory. `staged`, `old`, `raised` and `discarded` are the
            copies of a restore or a replacement, and of its undo. They belong to the plan that last used any.
        member_id: The member whose data the host has.
        damaged: etcd exits when it reads the live data.
        aside: Component -> version, of the manifests that a run has moved. `moved_by_hand`: those in /root.
        stray: The live data is that of a new cluster, which etcd started on an empty disk.
        joins: The `--initial-cluster` of an existing cluster, from the manifest or from a drop-in.
        fails_once: The script that fails the next time it runs: `restore`, `swap` or `stop COMPONENT`.
        metrics: What its member reports about its disk.
    """

    def __init__(self, machine):
        super().__init__(machine)
        self.live, self.member_id, self.damaged = Data("original"), None, False
        self.staged = self.old = self.raised = self.discarded = None
        self.old_directory = ""
        self.aside, self.moved_by_hand = {}, {}
        self.stray = False
        self.joins = ""
        self.fails_once = self.metrics = ""
        self.compacted, self.defragmented_at = 1, None
        self._old_is_damaged = False
        self._plan, self._copies_by_plan = "", {}

    def use_copies_of(self, plan):
        """Switch to another plan's copies. On a real host, their paths contain the plan's name."""
        if self._plan and plan != self._plan:
            self._copies_by_plan[self._plan] = {name: getattr(self, name) for name in _NO_COPIES}
            vars(self).update(self._copies_by_plan.pop(plan, _NO_COPIES))
        self._plan = plan

    @property
    def peer(self):
        return f"https://{self.machine.address}:2380"

    def answers(self):
        return {STATIC_POD_FACTS: self._describe, replacement.MEMBER_HOST: self._describe_member}

    def commands(self):
        return {
            StopStaticPods.script_text: self.stop,
            StartStaticPods.script_text: self.start,
            RELEASE_LEASES: self.release_leases,
            steps.CollectManifests.script_text: self.collect_manifests,
            _RESTORE_DATA: self.restore_data,
            steps.SwapData.script_text: self.swap,
            steps.PutOldDataBack.script_text: self.put_back,
            steps.DeleteOldData.script_text: self.forget,
            replacement.SetDataAside.script_text: self.set_data_aside,
            replacement.UpdateManifest.script_text: self.copy_manifest,
            replacement.JoinByUnit.script_text: self.add_drop_in,
            replacement.RemoveJoinFiles.script_text: self.remove_drop_in,
            replacement.PutMemberDataBack.script_text: self.put_member_data_back,
            replacement.ReturnStaticPods.script_text: self.start,
            replacement.ForgetMemberData.script_text: self.forget,
            ETCD_CONFIGS.script: lambda **_: b"",  # the simulated members have no --config-file
            ETCDCTL: self.etcdctl,
            _DEFRAGMENT: self.etcdctl,
        }

    def manifest(self):
        """Return etcd.yaml. kubeadm lists the members that existed when this one joined."""
        earlier = [member for number, member in self.site.members.items() if number <= (self.member_id or 0)]
        flags = [
            f"--initial-advertise-peer-urls={self.peer}",
            f"--initial-cluster={self.joins or ','.join(f'{member.name}={member.peer}' for member in earlier)}",
            *(["--initial-cluster-state=existing"] if self.joins else []),
            f"--name={self.machine.name}",
        ]
        lines = "".join(f"    - {flag}\n" for flag in flags)
        version = (self.machine.manifests | self.aside | self.moved_by_hand)["etcd"]
        return self.machine.manifest("etcd", version).replace("    - etcd\n", f"    - etcd\n{lines}")

    def describe_moved(self):
        """Return the sections about the manifests that somebody has moved away."""
        digests = {name: hashlib.sha256(name.encode()).hexdigest() for name in self.moved_by_hand}
        return "".join(section("absent", name, text=f"{digest}  /root/{name}.yaml") for name, digest in digests.items())

    def _describe(self, plan, data, target="", _units=""):
        self.use_copies_of(plan)
        machine, in_use = self.machine, self.machine.data_dir == (target or data)
        parts = [
            section("enabled_static_pods", text="\n".join(f"./{name}.yaml" for name in machine.manifests)),
            section("stopped_static_pods", text="\n".join(f"./{name}.yaml" for name in self.aside)),
            *(
                section("stopped_services" if name in machine.units.holds else "enabled_services", name)
                for name in machine.units.binaries
            ),
            *(section("processes", name, "7") for name in machine.components),
            section("old_data_saved", self.old_directory, text="70000000") if self.old else "",
        ]
        marks = {
            "has_staging_dir": self.staged,
            "has_staged_data": self.staged,
            "has_bumped_copy": self.raised,
            "old_data_put_back": self.discarded,
            "target_exists": target and in_use,
            "has_member_dir": self.live and (in_use or not target),
            "manifest_uses_restored_dir": in_use,
            "manifest_uses_other_dir": not in_use,
            "end": True,
        }
        return "".join([*parts, *(section(name) for name, present in marks.items() if present)])

    def _describe_member(self, plan, *places):
        parts = [self._describe(plan, *places), section("there")]
        if "etcd" in self.aside:
            path = _aside_path(plan)
            parts.append(section("etcd", path, "600", "root:root", text=self.machine.files[path].decode()))
        elif "etcd" in self.machine.manifests:
            parts.append(
                section("etcd", "/etc/kubernetes/manifests/etcd.yaml", "600", "root:root", text=self.manifest())
            )
        elif self.joins:
            parts.append(section("joins", text=self.joins))
        return "".join([*parts, section("whole")])

    # ---- the etcd process -------------------------------------------------------------------------------------------

    def starts(self):
        """Return whether etcd stays up when it is started. The first member to start decides what the cluster has."""
        site = self.site
        if self.stray:
            return True
        if self.live is None:
            self.member_id = site.members.join(self.machine, self.joins)
            if self.member_id is None:
                return False
            self.live = site.machines[site.leader].etcd.live
        if self.damaged or self.member_id not in site.members:
            return False
        site.rules.etcd_starts(self.machine)
        if self.live.revision and not any("etcd" in other.components for other in site.planes()):
            site.revision = self.live.revision
            site.members.use_token(self.live.token)
            site.alarms = [{"memberID": 1, "alarm": alarm} for alarm in self.live.alarms]
            if self.live.configuration:
                site.kubernetes, site.stored = self.live.configuration
            if self.live.records is not None:
                site.records.stored = self.live.records
        return True

    def lose_disk(self):
        """Start again on an empty disk, with the manifest that a plain `kubeadm upgrade` writes."""
        self.live = Data("stray", revision=7, configuration=(self.site.kubernetes, ""))
        self.member_id, self.stray = None, True

    def stops(self):
        if self.stray:
            return
        site = self.site
        alarms = tuple(alarm["alarm"] for alarm in site.alarms)
        self.live = replace(self.live, revision=site.revision, alarms=alarms)
        self.live = replace(self.live, configuration=(site.kubernetes, site.stored), records=site.records.stored)

    def etcdctl(self, arguments, **_):
        if not self.machine.up("etcd"):
            raise ScriptFailed("context deadline exceeded")
        match arguments:
            case ["alarm", "disarm"]:
                self.site.alarms = []
            case ["compact", _, revision]:
                for machine in self.site.planes():
                    machine.etcd.compacted = int(revision)
            case ["defrag"]:
                self.defragmented_at = int(self.site.wall())
            case _:
                self.site.members.change(self.machine, arguments)

    # ---- components -------------------------------------------------------------------------------------------------

    def stop(self, plan, names, **_):
        machine = self.machine
        for name in names:
            self._fail_if_due(f"stop {name}")
            if name == "etcd" and name in machine.components:
                replaces_member = plan.startswith("replace")
                (self.site.rules.etcd_stops if replaces_member else self.site.rules.etcd_stops_for_a_restore)(machine)
            if name in machine.units.binaries:
                machine.units.stop(name, hold=plan)
            elif name in machine.manifests:
                if name == "etcd":
                    machine.files[_aside_path(plan)] = self.manifest().encode()
                self.aside[name] = machine.manifests.pop(name)
                machine.stop_component(name)

    def start(self, plan, names, **_):
        machine = self.machine
        for name in names:
            if name in machine.units.binaries:
                machine.units.start(name)
                continue
            if name == "etcd":
                self._read_manifest(machine.files.pop(_aside_path(plan), b"").decode())
            if name in self.aside:
                machine.manifests[name] = self.aside.pop(name)
            machine.start_component(name)

    def release_leases(self, names, **_):
        self._require_stopped(*names)

    def _read_manifest(self, text):
        if "--initial-cluster-state=existing" in text:
            self.joins = re.search(r"--initial-cluster=(\S+)", text)[1]

    def collect_manifests(self, manifests, **_):
        for name in manifests[::3]:
            if name in self.moved_by_hand:
                self.aside[name] = self.moved_by_hand.pop(name)

    def _fail_if_due(self, script):
        if script == self.fails_once:
            self.fails_once = ""
            raise ScriptFailed("Input/output error")

    def _require_stopped(self, *names):
        for name in names:
            if name in self.machine.components:
                raise ScriptFailed(f"{name} is still running")

    # ---- restores ---------------------------------------------------------------------------------------------------

    def data_from(self, snapshot, token, bump):
        """Return what `etcdutl snapshot restore` makes of a file on the host."""
        found = examine(io.BytesIO(self.machine.files[snapshot]))
        alarms = tuple(ALARMS[alarm.split()[0]] for alarm in found.alarms)
        configuration, records = self.site.configurations.get(found.revision), self.site.records_at.get(found.revision)
        return Data(token, found.revision + int(bump), alarms, configuration, records)

    def restore_data(self, purpose, snapshot, token, bump, **_):
        self._fail_if_due("restore")
        if purpose == "raise":
            self.raised = self.data_from(snapshot, token, bump)
        else:
            self.staged = self.data_from(snapshot, token, bump)

    def swap(self, plan, data, target, **_):
        self._fail_if_due("swap")
        self._require_stopped("etcd", "kube-apiserver")
        if self.old:
            return
        if not self.staged:
            raise ScriptFailed("nothing was restored")
        self.old, self.live, self.staged = self.live, self.staged, None
        self._old_is_damaged, self.damaged = self.damaged, False
        if self.stray:
            [self.member_id] = [number for number, member in self.site.members.items() if member.peer == self.peer]
            self.stray = False
        self.old_directory = data if target else f"{data}.before-{plan}"
        self.machine.data_dir = target or data
        self.machine.files[f"{self.old_directory}/member/snap/db"] = self.site.snapshot(self.machine, self.old)

    def put_back(self, data, raised, served, **_):
        if self.old:
            self._require_stopped("etcd", "kube-apiserver")
            self.discarded = self.live if served == "yes" else None
            self.live = self.raised if raised == "yes" else self.old
            self.damaged = raised != "yes" and self._old_is_damaged
            self.machine.data_dir = data
            self._delete_old()
        self.staged = self.raised = None

    def forget(self, **_):
        self._delete_old()
        self.staged = self.raised = self.discarded = None

    def _delete_old(self):
        self.machine.files.pop(f"{self.old_directory}/member/snap/db", None)
        self.old = None

    # ---- replacing the member ---------------------------------------------------------------------------------------

    def set_data_aside(self, plan, data, **_):
        self._require_stopped("etcd")
        if self.live and not self.old:
            self.old, self.old_directory, self._old_is_damaged = self.live, f"{data}.before-{plan}", self.damaged
        self.live, self.damaged, self.stray = None, False, False

    def put_member_data_back(self, **_):
        self._require_stopped("etcd")
        if self.old:
            self.live, self.old, self.damaged = self.old, None, self._old_is_damaged

    def copy_manifest(self, plan, **_):
        path = _aside_path(plan)
        self.machine.files.setdefault(path.replace(".yaml", ".before"), self.machine.files[path])

    def add_drop_in(self, cluster, **_):
        self.joins = cluster

    def remove_drop_in(self, **_):
        self.joins = ""


def _aside_path(plan):
    return f"/etc/kubernetes/orchestrator-{plan}/etcd.yaml"

"""The scripts that move or delete etcd's data check the host themselves, because it can change after a step's probe.

Each case builds one state of a host, such as what a killed script leaves, and runs one script on it.
"""

import fcntl
import hashlib
import os
from dataclasses import dataclass, field

import pytest

from tests.fakes.controlplanehost import DATA, ETCDUTL
from tests.fakes.shellhost import ShellHost

PLAN = "run-1"
TARGET = "/var/lib/new-etcd"
DB = "member/snap/db"
PODS = "/etc/kubernetes/manifests"
ASIDE = f"/etc/kubernetes/orchestrator-{PLAN}"
OLD_MANIFEST = f"/etc/kubernetes/etcd.yaml.before-{PLAN}"
SWAP_STAMP = f"/etc/kubernetes/etcd.yaml.swapped-{PLAN}"
DELETION_MARK = f"/etc/kubernetes/etcd.yaml.deleted-{PLAN}"
SNAPSHOT = f"/var/lib/orchestrator/{PLAN}/snapshot.db"

# The directories of etcd_paths.sh: next to the data directory, inside it if it is a mount point, and next to a target.
KINDS = ("restore", "before", "restored", "back", "raw")
STAGED, OLD, DISCARDED, BUMPED, ORIGINAL = (f"{DATA}.{kind}-{PLAN}" for kind in KINDS)
STAGED_INSIDE, OLD_INSIDE, DISCARDED_INSIDE, BUMPED_INSIDE, ORIGINAL_INSIDE = (
    f"{DATA}/.{kind}-{PLAN}" for kind in KINDS
)
STAGED_TARGET, DISCARDED_TARGET = f"{TARGET}.restore-{PLAN}", f"{TARGET}.restored-{PLAN}"

SWAP = "restore/swap_data.sh"
STAGE = "restore/restore_data.sh"
PUT_BACK = "restore/put_old_data_back.sh"
CLEAN_UP = "restore/delete_old_data.sh"
SET_ASIDE = "replace_member/set_data_aside.sh"
PUT_MEMBER_BACK = "replace_member/put_data_back.sh"
CLEAN_UP_MEMBER = "replace_member/delete_old_data.sh"
DEFAULTS = {
    PUT_BACK: {"raised": "no", "served": "no"},
    STAGE: {
        "purpose": "restore", "snapshot": SNAPSHOT, "name": "cp-1", "peer": "https://a:2380",
        "cluster": "cp-1=https://a:2380", "token": "t", "bump": "1000", "trailer": "yes",
    },
}  # fmt: skip


@dataclass(frozen=True)
class Case:
    """A host, and a script to run on it."""

    script: str
    data: dict[str, str]  # data directory -> the text of its database
    files: tuple[str, ...] = ()  # empty files
    running: str = ""  # a static pod
    target: str = ""
    is_mount_point: bool = False
    values: dict[str, str] = field(default_factory=dict)  # other parameters of the script

    def build(self, root):
        host = ShellHost(root, "sync", "systemctl")
        host.program("mountpoint", "true" if self.is_mount_point else "false")
        host.program(f"/var/lib/orchestrator/{PLAN}/etcdutl", ETCDUTL)
        host.write(SNAPSHOT, "new")
        host.write(f"/var/lib/orchestrator/{PLAN}/etcd.yaml", "for the target")
        host.write(f"{ASIDE}/etcd.yaml", "current")
        for directory, text in self.data.items():
            host.write(f"{directory}/{DB}", text)
        for file in self.files:
            host.write(file)
        if self.running:
            host.start_static_pod(self.running)
        return host

    def run(self, host):
        values = DEFAULTS.get(self.script, {}) | self.values
        return host.invoke(f"commands/etcd/{self.script}", plan=PLAN, data=DATA, target=self.target, units="", **values)


def databases(host):
    """Return each data directory of the host, with the text of its database."""
    return {f"/{path.removesuffix(f'/{DB}')}": text for path, text in host.tree().items() if path.endswith(DB)}


def table(names, rows):
    return pytest.mark.parametrize(names, rows.values(), ids=list(rows))


# ---- refusals ---------------------------------------------------------------------------------------------------

READY = (f"{STAGED}/ready",)
BEFORE_SWAP = {DATA: "old", STAGED: "new"}
AFTER_SWAP = {DATA: "new", OLD: "old"}
WITH_TARGET = {DATA: "old", TARGET: "new"}
FOREIGN = f"{DATA}/ca.key"
REFUSALS = {
    "swap while kube-apiserver runs": (Case(SWAP, BEFORE_SWAP, READY, running="kube-apiserver"), 6),
    "swap with an incomplete copy": (Case(SWAP, BEFORE_SWAP), 7),
    "swap of other files": (Case(SWAP, {STAGED: "new"}, (*READY, FOREIGN)), 7),
    "swap into an existing target": (
        Case(SWAP, {DATA: "old", STAGED_TARGET: "new", TARGET: "theirs"}, (f"{STAGED_TARGET}/ready",), target=TARGET), 9
    ),
    "staging next to other files": (Case(STAGE, {}, (FOREIGN,)), 7),
    "staging without a data directory": (Case(STAGE, {}), 7),
    "staging for an existing target": (Case(STAGE, {DATA: "old", TARGET: "theirs"}, target=TARGET), 9),
    "undo while etcd runs": (Case(PUT_BACK, AFTER_SWAP, running="etcd"), 6),
    "undo while kube-apiserver runs": (Case(PUT_BACK, AFTER_SWAP, running="kube-apiserver"), 6),
    "undo while etcd runs on the target": (
        Case(PUT_BACK, WITH_TARGET, (OLD_MANIFEST,), running="etcd", target=TARGET), 6
    ),
    "cleanup of other files": (Case(CLEAN_UP, {DATA: "new"}, (f"{OLD}/ca.key",)), 7),
    "cleanup of other files after a move to a target": (
        Case(CLEAN_UP, {TARGET: "new"}, (OLD_MANIFEST, FOREIGN), target=TARGET), 7
    ),
    "replacement while etcd runs": (Case(SET_ASIDE, {DATA: "old"}, running="etcd"), 6),
    "replacement of other files": (Case(SET_ASIDE, {}, (FOREIGN,)), 7),
    "undo of a replacement while etcd runs": (Case(PUT_MEMBER_BACK, {OLD: "old"}, running="etcd"), 6),
    "undo of a replacement onto new data": (Case(PUT_MEMBER_BACK, AFTER_SWAP), 1),
    "cleanup of other files after a replacement": (Case(CLEAN_UP_MEMBER, {DATA: "new"}, (f"{OLD}/ca.key",)), 7),
}  # fmt: skip


@table(("case", "code"), REFUSALS)
def test_unsafe_change_is_refused_and_leaves_the_files_intact(tmp_path, case, code):
    host = case.build(tmp_path)
    host.write(SWAP_STAMP)
    before = host.tree()

    done = case.run(host)

    assert (done.returncode, host.tree()) == (code, before), done.stderr


LOCKED = {
    "swap": (Case(SWAP, BEFORE_SWAP, READY), DATA),
    "undo with a target": (Case(PUT_BACK, WITH_TARGET, (OLD_MANIFEST,), target=TARGET), TARGET),
}


@table(("case", "directory"), LOCKED)
def test_database_that_a_process_has_locked_is_not_moved(tmp_path, case, directory):
    host = case.build(tmp_path)

    with host.path(f"{directory}/{DB}").open() as database:
        fcntl.flock(database, fcntl.LOCK_EX)
        done = case.run(host)

    assert (done.returncode, databases(host)) == (6, case.data)


def test_snapshot_is_not_restored_onto_a_disk_that_it_would_fill(tmp_path):
    case = Case(STAGE, {DATA: "old"})
    host = case.build(tmp_path)
    host.program("df", "echo /dev/vda 9000000 8000000 1000000 89% /var")

    done = case.run(host)

    assert (done.returncode, databases(host)) == (5, case.data)


# ---- where the data ends up -------------------------------------------------------------------------------------

RAISED = {"raised": "yes", "served": "yes"}
MOVED = f"{OLD_INSIDE}/moved"
EARLIER_RUN = {f"{DATA}/.{kind}-run-0": kind for kind in KINDS}
OUTCOMES = {
    "swap that is repeated": (Case(SWAP, AFTER_SWAP), AFTER_SWAP),
    "swap into a target that is repeated": (Case(SWAP, WITH_TARGET, (OLD_MANIFEST,), target=TARGET), WITH_TARGET),
    "swap in a mount point that is repeated": (
        Case(SWAP, {DATA: "new", OLD_INSIDE: "old"}, (MOVED,), is_mount_point=True),
        {DATA: "new", OLD_INSIDE: "old"},
    ),
    "swap in a mount point with the copies of an earlier run": (
        Case(SWAP, {DATA: "old", STAGED_INSIDE: "new"} | EARLIER_RUN, (f"{STAGED_INSIDE}/ready",), is_mount_point=True),
        {DATA: "new", OLD_INSIDE: "old"} | EARLIER_RUN,
    ),
    "undo before the swap": (Case(PUT_BACK, BEFORE_SWAP), {DATA: "old"}),
    "undo before the swap into a target that somebody else created": (
        Case(PUT_BACK, {DATA: "old", TARGET: "theirs"}, target=TARGET),
        {DATA: "old", TARGET: "theirs"},
    ),
    "undo of a swap in a mount point that had moved nothing": (
        Case(PUT_BACK, {DATA: "old", STAGED_INSIDE: "new"}, (SWAP_STAMP, f"{OLD_INSIDE}/notes"), is_mount_point=True),
        {DATA: "old"},
    ),
    "undo before etcd started": (Case(PUT_BACK, AFTER_SWAP, (SWAP_STAMP,)), {DATA: "old"}),
    "undo after etcd started": (
        Case(PUT_BACK, AFTER_SWAP, (SWAP_STAMP,), values={"served": "yes"}),
        {DATA: "old", DISCARDED: "new"},
    ),
    "undo without the time of the swap": (Case(PUT_BACK, AFTER_SWAP), {DATA: "old", DISCARDED: "new"}),
    "undo that was killed after it moved the restored data": (
        Case(PUT_BACK, {OLD: "old", DISCARDED: "new"}, values={"served": "yes"}),
        {DATA: "old", DISCARDED: "new"},
    ),
    "undo that was killed after it moved the bumped copy": (
        Case(PUT_BACK, {DATA: "bumped", OLD: "old", DISCARDED: "new"}, values=RAISED),
        {DATA: "bumped", ORIGINAL: "old", DISCARDED: "new"},
    ),
    "undo with a target and an unused bumped copy": (
        Case(PUT_BACK, WITH_TARGET | {BUMPED: "partial"}, (OLD_MANIFEST,), target=TARGET),
        {DATA: "old", BUMPED: "partial", DISCARDED_TARGET: "new"},
    ),
    "undo with a target that was killed after it moved the old data": (
        Case(
            PUT_BACK, {ORIGINAL: "old", BUMPED: "bumped", DISCARDED_TARGET: "new"}, (OLD_MANIFEST,),
            target=TARGET, values=RAISED,
        ),
        {DATA: "bumped", ORIGINAL: "old", DISCARDED_TARGET: "new"},
    ),
    "undo with a target that was killed after it moved the bumped copy": (
        Case(
            PUT_BACK, {DATA: "bumped", ORIGINAL: "old", DISCARDED_TARGET: "new"}, (OLD_MANIFEST,),
            target=TARGET, values=RAISED,
        ),
        {DATA: "bumped", ORIGINAL: "old", DISCARDED_TARGET: "new"},
    ),
    "undo with a target that was killed while it moved the bumped copy into a mount point": (
        Case(
            PUT_BACK, {DATA: "bumped", ORIGINAL_INSIDE: "old", DISCARDED_TARGET: "new"},
            (OLD_MANIFEST, f"{ORIGINAL_INSIDE}/moved", f"{BUMPED_INSIDE}/ready"),
            target=TARGET, is_mount_point=True, values=RAISED,
        ),
        {DATA: "bumped", ORIGINAL_INSIDE: "old", DISCARDED_TARGET: "new"},
    ),
    "cleanup with a stray copy of the manifest": (Case(CLEAN_UP, AFTER_SWAP, (OLD_MANIFEST,)), {DATA: "new"}),
    "cleanup after the undo of a move to a target": (
        Case(CLEAN_UP, {DATA: "old", DISCARDED_TARGET: "new"}, target=TARGET),
        {DATA: "old"},
    ),
    "replacement after etcd was started again": (Case(SET_ASIDE, AFTER_SWAP), {OLD: "old", f"{OLD}.1": "new"}),
    "replacement in a mount point after etcd was started again": (
        Case(SET_ASIDE, {DATA: "new", OLD_INSIDE: "old"}, (MOVED,), is_mount_point=True),
        {OLD_INSIDE: "old", f"{OLD_INSIDE}.1": "new"},
    ),
    "undo of a replacement that is repeated": (Case(PUT_MEMBER_BACK, {DATA: "old"}), {DATA: "old"}),
}  # fmt: skip


@table(("case", "expected"), OUTCOMES)
def test_no_database_is_lost_or_misplaced(tmp_path, case, expected):
    host = case.build(tmp_path)

    done = case.run(host)

    assert (done.returncode, databases(host)) == (0, expected), done.stderr


def test_undo_keeps_what_etcd_wrote_between_two_attempts_to_swap(tmp_path):
    swap = Case(SWAP, AFTER_SWAP, (SWAP_STAMP,))
    host = swap.build(tmp_path)
    os.utime(host.path(SWAP_STAMP), (0, 0))

    codes = [swap.run(host).returncode, Case(PUT_BACK, {}).run(host).returncode]

    assert (codes, databases(host)) == ([0, 0], {DATA: "old", DISCARDED: "new"})


def test_cleanup_empties_a_mount_point_but_does_not_remove_it(tmp_path):
    case = Case(CLEAN_UP, WITH_TARGET, (OLD_MANIFEST,), target=TARGET, is_mount_point=True)
    host = case.build(tmp_path)

    done = case.run(host)

    assert (done.returncode, list(host.path(DATA).iterdir())) == (0, [])


def test_failed_cleanup_is_marked_and_deletes_the_member_last(tmp_path):
    case = Case(CLEAN_UP, AFTER_SWAP, (f"{OLD}/notes",))
    host = case.build(tmp_path)
    host.fail("rm", f'"-rf -- {OLD}"')

    done = case.run(host)

    assert (done.returncode, host.path(DELETION_MARK).exists()) == (1, True)
    assert [entry.name for entry in host.path(OLD).iterdir()] == ["member"]


# ---- manifests --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("case", "copy"),
    [
        (Case(SWAP, {DATA: "old", STAGED_TARGET: "new"}, target=TARGET), OLD_MANIFEST),
        (Case("replace_member/copy_manifest.sh", {}), f"{ASIDE}/etcd.before"),
    ],
    ids=["restore", "replacement"],
)
def test_repeated_script_keeps_the_first_copy_of_the_manifest(tmp_path, case, copy):
    host = case.build(tmp_path)
    host.write(copy, "first")

    done = case.run(host)

    assert (done.returncode, host.read(copy)) == (0, "first")


def test_start_does_not_overwrite_a_manifest_that_somebody_put_in_place(tmp_path):
    host = Case("", {}, running="etcd").build(tmp_path)
    manifest = host.write(f"{PODS}/etcd.yaml", "theirs")

    done = host.invoke(
        "maintenance/kubeadm/components/start_static_pods.sh", plan=PLAN, data=DATA, target="", units="", names=["etcd"]
    )

    assert (done.returncode, manifest.read_text()) == (0, "theirs")


BY_HAND = "/root/kube-scheduler.yaml"
COLLECTED = f"{ASIDE}/kube-scheduler.yaml"
IN_PLACE = f"{PODS}/kube-scheduler.yaml"
COLLECTIONS = {
    "as planned": ({BY_HAND: "planned"}, 0, {COLLECTED: "planned"}),
    "edited": ({BY_HAND: "edited"}, 7, {BY_HAND: "edited"}),
    "another is in place": ({BY_HAND: "planned", IN_PLACE: "other"}, 0, {BY_HAND: "planned", IN_PLACE: "other"}),
    "another is aside": ({BY_HAND: "planned", COLLECTED: "other"}, 0, {BY_HAND: "planned", COLLECTED: "other"}),
}


@table(("files", "code", "expected"), COLLECTIONS)
def test_manifest_that_was_moved_by_hand_is_collected_only_if_unchanged_and_needed(tmp_path, files, code, expected):
    manifest = ["kube-scheduler", hashlib.sha256(b"planned").hexdigest(), BY_HAND]
    case = Case("restore/collect_manifests.sh", {}, values={"manifests": manifest})
    host = case.build(tmp_path)
    for path, text in files.items():
        host.write(path, text)

    done = case.run(host)

    found = {path: host.read(path) for path in (BY_HAND, COLLECTED, IN_PLACE) if host.path(path).exists()}
    assert (done.returncode, found) == (code, expected)

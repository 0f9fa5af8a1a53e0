"""The real script that rolls back static pods, killed at every call."""

import pytest

from orchestrator.cluster.facts.kubeadm import parse_backups
from orchestrator.cluster.facts.queries import KUBEADM_BACKUPS
from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.upgrade.rollback.settings import READ_MANIFESTS, read_etcd_copy
from orchestrator.commands.upgrade.rollback.steps import (
    RESTORE_STATIC_PODS,
    generated_manifest_path,
    older_etcd_variables,
    rollback_directory,
)
from tests.fakes.controlplanehost import DATA, ETCDUTL, MANIFEST, MAX_CALLS, ControlPlaneHost

PLAN = "rollback-1"
BACKUP = "/etc/kubernetes/tmp/kubeadm-backup-manifests-1"
GIVEN = (f"{BACKUP}/etcd.yaml", f"{BACKUP}/kube-apiserver.yaml")
COPY = "/etc/kubernetes/tmp/kubeadm-backup-etcd-1/etcd"


class Host(ControlPlaneHost):
    """A control plane after an upgrade; kubeadm has backed up the old manifests and the data."""

    def __init__(self, directory, *, mount=False, moved=False, tool="etcdutl"):
        super().__init__(directory, mount=mount)
        self.mount = mount
        data = "/var/lib/new-etcd" if moved else DATA
        self.data = self.data.rename(self.path(data))
        etcd = MANIFEST.format(data=data, pki="/etc/kubernetes/pki")
        kept = self.root / BACKUP[1:]
        kept.mkdir(parents=True)
        (kept / "etcd.yaml").write_text(etcd)
        (kept / "kube-apiserver.yaml").write_text("older")
        (self.manifests / "etcd.yaml").write_text(etcd.replace("3.6.8", "3.7.0"))
        copy = self.root / COPY[1:] / "member/snap"
        copy.mkdir(parents=True)
        (copy / "db").write_text("copy")
        self.program("/image/tool", f'[ "$3" != --help ] || {{ echo " --data-dir"; exit; }}{ETCDUTL}')
        self.program(
            "ctr",
            'for at; do :; done; case "$*" in *unmount*) rm -r "$at/usr";; '
            f'*) mkdir -p "$at/usr/local/bin"; cp /image/tool "$at/usr/local/bin/{tool}";; esac',
        )

    def back(self, data=COPY, given=GIVEN):
        """Run the script, and return its result."""
        self.environment |= older_etcd_variables(read_etcd_copy(self, "cp-1", GIVEN[0]))
        return self.run(RESTORE_STATIC_PODS, data, PLAN, *given)

    def before(self):
        """Return where the replaced data is kept, relative to the root."""
        beside = self.data / ".before" if self.mount else self.data.with_name(f"{self.data.name}.before")
        return f"{beside.relative_to(self.root)}-{PLAN}"

    def db(self):
        return (self.data / "member/snap/db").read_text()


@pytest.fixture(params=["swap", "mount", "moved"])
def host(request, tmp_path):
    return Host(tmp_path, mount=request.param == "mount", moved=request.param == "moved")


def test_old_manifests_and_data_are_restored_and_the_replaced_ones_kept(host):
    done = host.back()

    assert done.returncode == 0, done.stderr
    assert host.db() == "copy"
    assert "3.6.8" in (host.manifests / "etcd.yaml").read_text()
    assert (host.manifests / "kube-apiserver.yaml").read_text() == "older"
    assert [name for name, held in host.tree().items() if held == "old"] == [f"{host.before()}/member/snap/db"]
    assert not [name for name in host.tree() if ".new-" in name]


@pytest.mark.parametrize("copied", ["/etcd-store", ""])
def test_the_copy_of_etcds_data_is_found_where_each_version_of_kubeadm_makes_it(tmp_path, copied):
    host = Host(tmp_path)
    made = host.root / "etc/kubernetes/tmp"
    for what in ("manifests", "etcd"):
        (made / f"kubeadm-backup-{what}-1").rename(made / f"kubeadm-backup-{what}-2026-11-24-10-10-51")
    copy = made / "kubeadm-backup-etcd-2026-11-24-10-10-51"
    (copy / "etcd").rename(copy / "etcd-store")
    if not copied:
        (copy / "etcd-store/member").rename(copy / "member")
        (copy / "etcd-store").rmdir()

    said = host.do(KUBEADM_BACKUPS.script)

    assert [kept.data for kept in parse_backups(said)] == [f"/{copy.relative_to(host.root)}{copied}"]


def test_old_data_is_restored_by_etcdctl_if_the_image_has_no_etcdutl(tmp_path):
    host = Host(tmp_path, tool="etcdctl")

    assert host.back().returncode == 0

    assert host.db() == "copy"


def test_without_a_backup_the_data_stays(host):
    assert host.back(data="").returncode == 0

    assert host.db() == "old"
    assert "3.6.8" in (host.manifests / "etcd.yaml").read_text()


@pytest.mark.slow
def test_manifests_from_two_kubeadm_runs_are_combined(tmp_path):
    host = Host(tmp_path)
    (host.root / f"{BACKUP[1:]}-2").mkdir()
    (host.root / f"{BACKUP[1:]}-2" / "kube-scheduler.yaml").write_text("older, too")

    server = (host.manifests / "kube-apiserver.yaml").read_text()

    assert host.back(given=(GIVEN[0], f"{BACKUP}-2")).returncode == 0

    assert "3.6.8" in (host.manifests / "etcd.yaml").read_text()
    assert (host.manifests / "kube-scheduler.yaml").read_text() == "older, too"
    assert (host.manifests / "kube-apiserver.yaml").read_text() == server


@pytest.mark.slow
def test_manifest_with_current_settings_is_used_and_the_replaced_ones_can_return(tmp_path):
    host = Host(tmp_path)
    newer = {file.name: file.read_text() for file in host.manifests.iterdir()}
    kept = host.root / generated_manifest_path(PLAN, "kube-apiserver")[1:]
    kept.parent.mkdir(parents=True)
    kept.write_text("older, with today's settings")

    assert host.back(data="").returncode == 0
    assert (host.manifests / "kube-apiserver.yaml").read_text() == "older, with today's settings"

    host.do(RESTORE_STATIC_PODS, "", "undo", rollback_directory(PLAN))
    assert {file.name: file.read_text() for file in host.manifests.iterdir()} == newer


def test_manifest_moved_aside_by_an_interrupted_rollback_counts_as_current(tmp_path):
    host = Host(tmp_path)
    aside = host.root / rollback_directory(PLAN)[1:]
    aside.mkdir()
    today = (host.manifests / "kube-apiserver.yaml").rename(aside / "kube-apiserver.yaml").read_text()

    said = host.do(READ_MANIFESTS.script, *GIVEN)

    parts = sections(said)
    assert [part.fields[0] for part in parts["copy"]] == ["etcd", "kube-apiserver"]
    assert {part.fields[0]: part.text for part in parts["current"]}["kube-apiserver"] == today.rstrip("\n")


@pytest.mark.slow
def test_second_run_changes_nothing(host):
    assert host.back().returncode == 0
    once = host.tree()
    assert host.back().returncode == 0

    assert host.tree() == once


@pytest.mark.parametrize("data", [COPY, ""])
def test_kubelet_is_stopped_while_static_pods_change(host, data):
    """One that was started while its API server was away would, and ends none by itself."""
    done = host.back(data)

    assert done.returncode == 0, done.stderr
    assert {*host.told[:-1]} == {"stop kubelet"}
    assert host.told[-1] == "start kubelet"


def test_kubelet_is_started_again_after_a_failure(tmp_path):
    host = Host(tmp_path)
    host.fail("mv", "*etcd.before-*")

    assert host.back().returncode != 0

    assert host.told == ["stop kubelet", "start kubelet"]


@pytest.mark.matrix
@pytest.mark.lab_full
def test_script_recovers_from_a_kill_at_every_call(tmp_path):
    for mount in (False, True):
        host = Host(tmp_path / str(mount), mount=mount)
        for call in host.again_and_again():
            host.kill_at(call)
            host.back()
            ended = host.heal() < call
            assert host.back().returncode == 0
            assert host.db() == "copy", call
            assert "old" in host.tree().values()
            assert "3.6.8" in (host.manifests / "etcd.yaml").read_text()
            assert (host.manifests / "kube-apiserver.yaml").read_text() == "older"
            assert host.told[-1] == "start kubelet"
            if ended:
                break
        assert 5 < call < MAX_CALLS - 1


@pytest.mark.slow
def test_missing_backup_stops_the_script_unless_it_was_already_copied(tmp_path):
    host = Host(tmp_path)
    kept = host.root / BACKUP[1:] / "kube-apiserver.yaml"
    text = kept.read_text()
    kept.unlink()
    before = host.tree()["etc/kubernetes/manifests/kube-apiserver.yaml"]

    gone = host.back()
    assert gone.returncode == 7
    assert GIVEN[1] in gone.stderr
    assert host.tree()["etc/kubernetes/manifests/kube-apiserver.yaml"] == before
    kept.write_text(text)
    assert host.back().returncode == 0
    kept.unlink()
    assert host.back().returncode == 0


def test_data_behind_a_symlink_is_replaced_where_it_is(tmp_path):
    host = Host(tmp_path)
    host.path("/var/ssd").mkdir()
    host.data.rename(host.path("/var/ssd/etcd"))
    host.data.symlink_to("../ssd/etcd")

    assert host.back().returncode == 0

    assert host.data.is_symlink()
    assert host.read("/var/ssd/etcd/member/snap/db") == "copy"
    assert host.read(f"/var/ssd/etcd.before-{PLAN}/member/snap/db") == "old"


def test_directory_with_other_contents_is_not_replaced(tmp_path):
    host = Host(tmp_path)
    (host.data / "member").rename(host.data / "photos")

    done = host.back()

    assert done.returncode == 7
    assert DATA in done.stderr
    assert host.read(f"{DATA}/photos/snap/db") == "old"
    assert "stop kubelet" not in host.told


def test_manifest_without_a_data_directory_stops_the_script_early(tmp_path):
    host = Host(tmp_path)
    (host.root / BACKUP[1:] / "etcd.yaml").write_text("image: registry.k8s.io/etcd:3.6.8-0\n")

    done = host.back()
    assert done.returncode == 6
    assert "etcd.yaml" in done.stderr
    assert host.db() == "old"
    assert "3.7.0" in (host.manifests / "etcd.yaml").read_text()


@pytest.mark.parametrize("mount", [False, True])
def test_data_is_not_swapped_again_after_a_kill_right_after_the_swap(tmp_path, mount):
    host = Host(tmp_path, mount=mount)
    host.write(f"{host.before()}/member/snap/db", "old")
    host.write(f"{DATA}/member/snap/db", "copy")
    host.write(f"{rollback_directory(PLAN)}/data-restored")

    assert host.back().returncode == 0

    assert databases(host) == {f"{host.before()}/member/snap/db": "old", f"{DATA[1:]}/member/snap/db": "copy"}


def test_data_is_not_swapped_again_after_the_replaced_data_was_deleted(tmp_path):
    host = Host(tmp_path)
    host.write(f"{DATA}/member/snap/db", "written since")
    for mark in ("data-restored", "data-replaced"):
        host.write(f"{rollback_directory(PLAN)}/{mark}")

    assert host.back().returncode == 0

    assert databases(host) == {f"{DATA[1:]}/member/snap/db": "written since"}


@pytest.mark.slow
def test_data_is_swapped_only_after_etcd_has_exited(tmp_path):
    host = Host(tmp_path)
    host.stubborn("etcd")
    host.fail("mv", "*etcd.before-*")

    assert host.back().returncode != 0

    assert "kill -KILL etcd" in host.calls("kill")


def test_copy_that_an_earlier_release_restored_next_to_a_symlink_is_restored_again(tmp_path):
    host = Host(tmp_path)
    host.path("/var/ssd").mkdir()
    host.data.rename(host.path("/var/ssd/etcd"))
    host.data.symlink_to("../ssd/etcd")
    host.write(f"{DATA}.new-{PLAN}/member/snap/db", "copy")
    host.write(f"{rollback_directory(PLAN)}/data-restored")

    assert (host.back().returncode, host.db()) == (0, "copy")


def test_repeated_run_keeps_the_manifest_that_it_replaced_first(tmp_path):
    host = Host(tmp_path)
    replaced = host.write(f"{rollback_directory(PLAN)}/kube-apiserver.yaml", "first")

    assert (host.back(data="").returncode, replaced.read_text()) == (0, "first")


def databases(host):
    return {name: text for name, text in host.tree().items() if name.startswith("var/") and name.endswith("/db")}

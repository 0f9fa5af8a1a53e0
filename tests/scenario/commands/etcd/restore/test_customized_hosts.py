"""The real scripts on hosts whose manifests and data directories were changed by hand."""

import shutil
from random import Random

import pytest

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.commands.etcd.restore import plan as restore
from orchestrator.commands.etcd.restore.hosts import describe_control_plane
from orchestrator.commands.etcd.restore.steps import UpdateKubeadmDataDir
from orchestrator.errors import CommandFailed
from orchestrator.maintenance.etcd.hosts import foreign_data_findings, parse_host
from orchestrator.maintenance.etcd.queries import ETCD_HOST
from orchestrator.maintenance.preflight import refuse_unaccepted
from tests.fakes import scripts
from tests.fakes.controlplanehost import DATA, ControlPlaneHost
from tests.fakes.refusals import refused_by
from tests.fakes.restores import restore_plan
from tests.fakes.shellhost import ShellHost
from tests.fakes.static_pods import restyled, static_pod
from tests.scenario.commands.etcd.restore.test_restore_scripts import PLAN, TARGET, Restored

pytestmark = pytest.mark.slow

ETCD_YAML = "/etc/kubernetes/manifests/etcd.yaml"
VOLUME = "  - hostPath:\n      path: /var/lib/etcd\n      type: DirectoryOrCreate\n    name: etcd-data\n"
VOLUMES = {
    "name first": "  - name: etcd-data\n    hostPath:\n      path: /var/lib/etcd\n      type: DirectoryOrCreate\n",
    "quoted": VOLUME.replace("/var/lib/etcd", '"/var/lib/etcd"'),
    "comment": VOLUME.replace("etcd-data", "etcd-data # ssd"),
}
FLAGS = {
    "quoted": '- "--advertise-address=198.18.0.1"',
    "old line kept": "# - --advertise-address=198.18.0.9\n    - --advertise-address=198.18.0.1",
    "comment": "- --advertise-address=198.18.0.1  # moved",
    "two words": "- --advertise-address\n    - 198.18.0.1",
}


def described(host):
    return parse_host("cp-1", host.ask("cp-1", ETCD_HOST))


def behind_a_symlink(tmp_path, target=""):
    restored = Restored(tmp_path, target=target)
    host = restored.host
    host.path("/var/ssd").mkdir()
    host.data.rename(host.path("/var/ssd/etcd"))
    host.data.symlink_to("../ssd/etcd")
    plane = describe_control_plane(described(host), ("198.18.0.1", ""), api_server_up=False, is_stacked=True)
    restored.plan = restore_plan([plane], source="cp-1", target=target)
    return restored


@pytest.mark.parametrize("spelling", VOLUMES)
def test_data_directory_does_not_depend_on_yaml_style(tmp_path, spelling):
    host = ControlPlaneHost(tmp_path)
    host.write("/etc/kubernetes/pki/etcd/ca.crt")
    assert VOLUME in host.manifest
    host.write(ETCD_YAML, host.manifest.replace(VOLUME, VOLUMES[spelling]))

    assert described(host).data_path == DATA


@pytest.mark.parametrize("spelling", FLAGS)
def test_api_url_does_not_depend_on_yaml_style(tmp_path, spelling):
    host = ShellHost(tmp_path, "kubectl")
    manifest = static_pod("kube-apiserver", "--flag").replace("- --flag", FLAGS[spelling])
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", manifest)

    host.do(scripts.OWN_API)

    assert " --server=https://198.18.0.1:6443 " in host.calls("kubectl")[0]


@pytest.mark.lab_full
@pytest.mark.parametrize("seed", range(2))
def test_restore_into_a_new_directory_works_in_any_style(tmp_path, seed):
    restored = Restored(tmp_path, target=TARGET)
    host = restored.host
    host.write(ETCD_YAML, restyled(host.manifest, Random(seed)))

    restored.do(restored.steps(""))

    assert Manifest("etcd", host.read(ETCD_YAML)).data_dir == TARGET
    assert host.read(f"{TARGET}/member/snap/db") == "new"


@pytest.mark.lab_full
def test_restored_data_stays_behind_a_symlink(tmp_path):
    restored = behind_a_symlink(tmp_path)
    host = restored.host

    restored.do(restored.steps(""))

    assert host.data.is_symlink()
    assert host.read("/var/ssd/etcd/member/snap/db") == "new"
    assert host.read(f"/var/ssd/etcd.before-{PLAN}/member/snap/db") == "old"

    restored.do(restore.cleanup("run-1", restored.plan).steps())

    assert [path.name for path in host.path("/var/ssd").iterdir()] == ["etcd"]


def test_kubeadm_is_never_given_the_path_behind_a_symlink(tmp_path):
    in_place = behind_a_symlink(tmp_path / "in-place").plan
    moved = behind_a_symlink(tmp_path / "moved", TARGET).plan
    undo = restore.undo("run-1", moved, {step.id: {} for step in moved.steps()})

    assert list(in_place.steps_of(UpdateKubeadmDataDir.Params)) == []
    assert [step.params.path for step in undo.steps_of(UpdateKubeadmDataDir.Params)] == [DATA]


@pytest.mark.lab_full
@pytest.mark.parametrize("entries", [["member", "notes"], ["member.broken", "notes"], ["lost+found"], []])
def test_damaged_or_empty_data_directory_is_accepted(tmp_path, entries):
    restored = Restored(tmp_path)
    shutil.rmtree(restored.host.data / "member")
    for name in entries:
        (restored.host.data / name).mkdir()

    assert list(foreign_data_findings(described(restored.host))) == []
    restored.do(restored.steps("restore.swap"))

    assert restored.host.read(f"{DATA}/member/snap/db") == "new"


@pytest.mark.lab_full
@pytest.mark.parametrize("action", ["restore.stage", "restore.swap"])
def test_directory_with_other_contents_is_not_moved(tmp_path, action):
    restored = Restored(tmp_path)
    host = restored.host
    *earlier, step = restored.steps(action)
    restored.do(earlier)
    shutil.rmtree(host.data / "member")
    host.write(f"{DATA}/ca.key", "key")

    with pytest.raises(CommandFailed, match=r"ca\.key"):
        restored.apply(step)

    assert host.read(f"{DATA}/ca.key") == "key"


def test_directory_with_other_contents_is_refused_before_a_run(tmp_path):
    host = ControlPlaneHost(tmp_path)
    (host.data / "member").rename(host.data / "photos")

    with refused_by("ForeignData", match=f"{DATA} .* photos"):
        refuse_unaccepted(foreign_data_findings(described(host)), (), "the restore")


@pytest.mark.lab_full
def test_cleanup_does_not_delete_a_directory_with_other_contents(tmp_path):
    restored = Restored(tmp_path)
    restored.do(restored.steps(""))
    old = restored.host.path(f"{DATA}.before-{PLAN}")
    (old / "member").rename(old / "pki")

    with pytest.raises(CommandFailed, match="pki"):
        restored.do(restore.cleanup("run-1", restored.plan).steps())

    assert (old / "pki/snap/db").exists()

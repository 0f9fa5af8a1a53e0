"""Staging, switching and rolling back unpackaged binaries, with the real scripts."""

import hashlib
from types import SimpleNamespace

import pytest

from orchestrator.cluster.facts.host import parse_host
from orchestrator.engine.plan import Blocked, Done, History, Needed, Step
from orchestrator.errors import Refused
from orchestrator.maintenance.kubeadm.packages.files.facts import BinaryFile, ImageArchive
from orchestrator.maintenance.kubeadm.packages.sources import FILES, INSTALL_AND_RESTART
from orchestrator.maintenance.kubeadm.packages.staging_steps import StageFiles
from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost

pytestmark = pytest.mark.slow

OLD, NEW, NEWER = "v1.36.3", "v1.37.2", "v1.38.1"
RUN = SimpleNamespace(run_id="run-1", guard=lambda: None)
CTR = """case "$4" in
  ls) cat /images ;;
  import) cat >> /images ;;
  tag) echo "$7" >> /images ;;
esac"""


def write(path, code):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{code}\n")
    path.chmod(0o755)
    return path


class PlainHost(ShellHost):
    """A host whose kubelet's unit starts `/opt/kubelet`, and the writer that reaches it."""

    def __init__(self, root):
        super().__init__(root)
        self.kubelet = self.program("/opt/kubelet", f"echo Kubernetes {OLD}")
        self.program("systemctl", 'echo "{ path=/opt/kubelet ; argv[]=/opt/kubelet }"')
        self.program("ctr", CTR)
        self.write("/images")

    def host(self, _):
        return self.machine()

    def file(self, version, says=None):
        path = write(self.root / "here" / version / "kubelet", f"echo Kubernetes {says or version}")
        return BinaryFile("kubelet", version, str(path), hashlib.sha256(path.read_bytes()).hexdigest())

    def stage(self, *programs, images=()):
        """The decisions before and after the step."""
        action, params = StageFiles(), StageFiles.Params(programs=programs, images=images)
        step = Step("0/n1/files.stage", "files.stage", "n1", params, 60.0)
        now = action.probe(self, step)
        action.apply(self, step, now, RUN)
        return action.decide(now, step, History()), action.decide(action.probe(self, step), step, History())

    def install(self, version):
        return self.run(FILES.install_script(INSTALL_AND_RESTART), "", "", f"kubelet={version[1:]}-*")

    def facts(self):
        return parse_host("n1", self.do(scripts.using("cluster/facts/files/installed.sh", "installed_by_files")))

    @property
    def version(self):
        return str(self.facts().packages["kubelet"].version)


@pytest.fixture
def host(tmp_path):
    return PlainHost(tmp_path)


def test_binary_is_staged_then_switched_and_can_be_rolled_back(host):
    assert [type(decision) for decision in host.stage(host.file(NEW))] == [Needed, Done]
    assert host.version == OLD

    assert [host.install(NEW).returncode for _ in range(2)] == [0, 0]
    assert host.version == NEW
    assert host.facts().spare_binaries == {("kubelet", OLD), ("kubelet", NEW)}
    assert "systemctl restart kubelet" in host.calls()

    assert host.install(OLD).returncode == 0
    assert host.version == OLD


def test_only_the_previous_binary_is_kept_and_its_mode_stays(host):
    host.kubelet.chmod(0o750)

    for version in (NEW, NEWER):
        host.stage(host.file(version))
        host.install(version)

    assert host.facts().spare_binaries == {("kubelet", NEW), ("kubelet", NEWER)}
    assert host.kubelet.stat().st_mode & 0o777 == 0o750


def test_the_target_of_a_link_keeps_its_version(host):
    target = host.kubelet.rename(host.root / "kubelet-1.36")
    host.kubelet.symlink_to("/kubelet-1.36")
    host.stage(host.file(NEW))

    host.install(NEW)

    assert (host.version, OLD in target.read_text()) == (NEW, True)
    assert host.install(OLD).returncode == 0
    assert host.version == OLD


def test_a_version_that_is_not_on_the_host_changes_nothing(host):
    done = host.install(NEW)

    assert (done.returncode, host.version) == (1, OLD)
    assert f"kubelet {NEW}" in done.stderr
    assert "systemctl restart kubelet" not in host.calls()


@pytest.mark.parametrize(("says", "why"), [(NEWER, NEWER), ("nothing", "run")])
def test_binary_that_does_not_have_the_version_in_its_path_stops_the_run(host, says, why):
    _, after = host.stage(host.file(NEW, says))

    assert isinstance(after, Blocked)
    assert why in after.why


def test_a_file_that_changed_since_the_plan_is_not_sent(host):
    file = host.file(NEW)
    host.file(NEW, "other")

    with pytest.raises(Refused, match="changed"):
        host.stage(file)

    assert host.facts().spare_binaries == set()


def test_images_are_imported_once_and_get_the_names_that_kubeadm_asks_for(host):
    name = "registry.k8s.io/kube-proxy-amd64:v1.37.2"
    (path := host.root / "proxy.tar").write_text(f"{name}\n")
    archive = ImageArchive((name,), str(path), hashlib.sha256(path.read_bytes()).hexdigest())

    assert [type(host.stage(images=(archive,))[0]) for _ in range(2)] == [Needed, Done]
    assert (host.root / "images").read_text().split() == [name, "registry.k8s.io/kube-proxy:v1.37.2"]


def test_switch_to_a_version_that_was_not_staged_keeps_the_stored_binaries(host):
    stored = host.write(f"/opt/.orchestrator/{OLD}/kubelet", "stored")

    done = host.run(scripts.using("maintenance/kubeadm/packages/files/switch.sh", f"switch_program /opt/kubelet {NEW}"))

    assert (done.returncode, stored.read_text(), host.version) == (1, "stored", OLD)

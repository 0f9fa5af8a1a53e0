"""The search for the restore tool and for moved manifests: the real scripts."""

import hashlib
from pathlib import Path

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.etcd.restore.steps import CollectManifests
from orchestrator.maintenance.etcd import queries
from orchestrator.maintenance.etcd.hosts import manifests_to_put_back, parse_host
from tests.fakes.shellhost import ShellHost

REPOSITORY = "registry.k8s.io/etcd"
#: Mounts an image by copying its directory below `images`.
CTR = """\
for last; do :; done
case "$*" in
  *" ls "*) cd /images && find . -name '*:*' | cut -c 3- ;;
  *unmount*) rm -r "$last/usr" ;;
  *) cp -r "/images/$5/usr" "$last/" ;;
esac"""


class Host(ShellHost):
    def __init__(self, root):
        super().__init__(root)
        for directory in ("/etc/kubernetes/manifests", "/images"):
            self.path(directory).mkdir(parents=True)
        self.write("/etc/kubernetes/pki/apiserver.crt")
        self.write("/etc/kubernetes/pki/etcd/server.crt")
        self.program("ctr", CTR)
        self.program("systemctl", "exit 1")

    def install(self, directory, name, version):
        """Install etcdctl or etcdutl, with the flags of that version."""
        numbers = tuple(map(int, version.split(".")))
        flags = "--data-dir --bump-revision" if numbers >= (3, 5, 10) else "--data-dir"
        if name == "etcdctl" and numbers >= (3, 6):
            flags = "COMMANDS: save"
        script = f'if [ "$1" = version ]; then echo "{name} version: {version}"; else echo "{flags}"; fi'
        self.program(f"{directory}/{name}", script)

    def image(self, version, *names, repository=REPOSITORY):
        for name in names:
            self.install(f"/images/{repository}:{version}-0/usr/local/bin", name, version)

    def restore_tool(self, version):
        """Return where the tool for that etcd was found, and its name."""
        done = self.run(queries.RESTORE_TOOL.script, f"{REPOSITORY}:{version}-0")
        assert done.returncode == 0, done.stderr
        assert not list(self.path("/var/tmp").iterdir()), "an image is still mounted"
        tool = sections(done.stdout).text("tool")
        if not tool:
            return None
        return "host" if tool.startswith("/opt/bin/") else "image", Path(tool).name

    def describe(self, *words):
        return parse_host("cp-1", self.run(queries.ETCD_HOST.script, *words).stdout)


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_etcdctl_of_a_3_5_image_wins_over_the_hosts_etcdutl(host):
    host.image("3.5.21", "etcdctl")
    host.install("/opt/bin", "etcdutl", "3.5.21")

    assert host.restore_tool("3.5.21") == ("image", "etcdctl")


def test_image_without_a_tool_uses_the_hosts(host):
    host.image("3.6.4", "etcdctl")
    host.install("/opt/bin", "etcdutl", "3.6.1")

    assert host.restore_tool("3.6.4") == ("host", "etcdutl")


def test_image_without_a_tool_uses_another_patch_release(host):
    host.image("3.6.4", "etcdctl")
    host.image("3.6.5", "etcdctl", "etcdutl")

    assert host.restore_tool("3.6.4") == ("image", "etcdutl")


def test_other_minor_versions_and_other_repositories_are_not_used(host):
    host.image("3.6.4", "etcdctl")
    host.image("3.5.24", "etcdctl", "etcdutl")
    host.image("3.6.5", "etcdutl", repository="example.test/etcd")
    host.install("/opt/bin", "etcdutl", "3.7.0")

    assert host.restore_tool("3.6.4") is None


def test_hosts_etcdctl_restores_for_etcd_3_4(host):
    host.install("/opt/bin", "etcdctl", "3.4.16")

    assert host.restore_tool("3.4.13") == ("host", "etcdctl")


# ---- moved manifests --------------------------------------------------------------------------------------------


def manifest(component, *flags):
    lines = ["metadata:", "  labels:", f"    component: {component}", "spec:", "  containers:", "  - command:"]
    lines += [f"    - {word}" for word in (component, *flags)]
    return "\n".join([*lines, f"    image: registry.k8s.io/{component}:v1.33.4", ""])


SERVER = manifest("kube-apiserver", "--etcd-servers=https://127.0.0.1:2379")


@pytest.mark.slow
def test_host_is_described_with_its_moved_manifests(host):
    host.write("/root/stopped/kube-apiserver.yaml", SERVER)
    host.write("/etc/kubernetes/etcd.yaml.bak", manifest("etcd", "--name=cp-1"))

    described = host.describe("moved")

    assert (described.stacked, described.member_name) == (True, "cp-1")
    assert [moved.component for moved in manifests_to_put_back(described)] == ["kube-apiserver", "etcd"]
    assert not host.describe().stacked


@pytest.mark.slow
def test_kubeadms_backups_and_files_that_others_can_write_are_not_candidates(host):
    host.write("/etc/kubernetes/tmp/kube-apiserver.yaml", SERVER)
    host.write("/root/kube-apiserver.yaml", SERVER, 0o666)

    assert host.describe("moved").moved_manifests["kube-apiserver"] == ()


@pytest.mark.slow
def test_identical_copies_count_once(host):
    host.write("/root/kube-apiserver.yaml", SERVER)
    host.write("/root/kube-apiserver.yaml.bak", SERVER)

    assert len(host.describe("moved").moved_manifests["kube-apiserver"]) == 1


@pytest.mark.slow
def test_identical_copy_does_not_hide_an_unfinished_run(host):
    host.write("/etc/kubernetes/backup/kube-apiserver.yaml", SERVER)
    of_the_run = "/etc/kubernetes/orchestrator-restore-1/kube-apiserver.yaml"
    host.write(of_the_run, SERVER)

    assert [moved.path for moved in host.describe("moved").moved_manifests["kube-apiserver"]] == [of_the_run]


def test_scheduler_is_found_in_the_directory_of_a_run_that_failed_after_starting_the_api_server(host):
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", SERVER)
    host.write("/etc/kubernetes/manifests/etcd.yaml", manifest("etcd"))
    of_the_run = "/etc/kubernetes/orchestrator-restore-1/kube-scheduler.yaml"
    host.write(of_the_run, manifest("kube-scheduler"))

    assert [moved.path for moved in manifests_to_put_back(host.describe("moved"))] == [of_the_run]


@pytest.mark.slow
def test_scheduler_is_found_if_it_was_moved_with_etcd_but_without_the_api_server(host):
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", SERVER)
    for component in ("etcd", "kube-scheduler"):
        host.write(f"/root/{component}.yaml", manifest(component))

    assert [moved.component for moved in manifests_to_put_back(host.describe("moved"))] == ["etcd", "kube-scheduler"]


def test_old_etcd_manifest_is_ignored_if_etcd_is_external(host):
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", SERVER.replace("127.0.0.1", "198.18.0.9"))
    host.write("/root/etcd.yaml", manifest("etcd"))

    assert host.describe("moved").uses_external_etcd


@pytest.mark.parametrize("changed", [False, True])
def test_manifest_is_collected_only_as_it_was_planned(host, changed):
    moved = host.write("/root/kube-apiserver.yaml", SERVER + "# changed" if changed else SERVER)
    sha256 = hashlib.sha256(SERVER.encode()).hexdigest()

    done = host.run(
        CollectManifests.script_text, "plan", "", "", "", "kube-apiserver", sha256, "/root/kube-apiserver.yaml"
    )

    assert done.returncode == (7 if changed else 0), done.stderr
    assert moved.exists() is changed
    assert host.path("/etc/kubernetes/orchestrator-plan/kube-apiserver.yaml").exists() is not changed

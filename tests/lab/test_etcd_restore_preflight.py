"""Restores on the imitation of minikube: encryption keys, missing binaries, and snapshots from before a change."""

import shlex

import pytest

from tests.fakes.encryption import NEW, OLD, configuration, provider
from tests.lab.imitating import imitation
from tests.lab.real import until

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]

KEYS = "/var/lib/minikube/certs/encryption.yaml"
MANIFEST = "/etc/kubernetes/manifests/kube-apiserver.yaml"
RESTORE = ("etcd", "restore", "last")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with imitation("minikube", tmp_path_factory.mktemp("preflight"), name="preflight") as site:
        yield site


def on_plane(site, script):
    return site.access.ssh(site.plane, script)


def set_keys(site, **secrets):
    text = configuration(provider("aescbc", **secrets), {"identity": {}})
    on_plane(site, f"printf %s {shlex.quote(text)} > {KEYS}")


def kubeadm_config(site):
    return site.real.read("-n", "kube-system", "configmap", "kubeadm-config")["data"]["ClusterConfiguration"]


def refusal(site, *flags):
    """Return the error of a restore that has stopped nothing."""
    before = on_plane(site, "pidof etcd kube-apiserver kube-scheduler; ls /etc/kubernetes")
    error = site.command(*RESTORE, *flags, code=20).stderr
    assert on_plane(site, "pidof etcd kube-apiserver kube-scheduler; ls /etc/kubernetes") == before
    return error


class TestSnapshotWithEncryptedSecrets:
    def test_backup_of_an_older_version_with_the_key_k1(self, site):
        set_keys(site, k1=OLD)
        on_plane(site, f"sed '/- kube-apiserver$/a\\    - --encryption-provider-config={KEYS}' {MANIFEST} > /root/new")
        on_plane(site, f"mv /root/new {MANIFEST}")
        until("the flag", lambda: KEYS in on_plane(site, "cat /proc/$(pidof -s kube-apiserver)/cmdline || true"))
        site.real.until_served()
        site.real.kubectl("create", "secret", "generic", "db", "--from-literal=password=hunter2")
        older = site.real.kubectl("-n", "kube-system", "get", "configmap", "kubeadm-config", "-o", "yaml")
        site.access.kubectl("replace", "-f", "-", stdin=older.replace("Version: v1.33.4", "Version: v1.32.3"))

        site.command("etcd", "backup")

        assert "kubernetesVersion: v1.32.3" in kubeadm_config(site)

    def test_drill_and_extract_find_kubectl(self, site):
        assert site.command.json("etcd", "drill", "last", "--api-server")["ok"]
        assert "aHVudGVyMg==" in site.command("etcd", "extract", "last", "secret", "default/db").stdout

    def test_rotated_key_is_refused_by_name(self, site):
        set_keys(site, k2=NEW)

        assert '"k1"' in refusal(site, "--dry-run")

    def test_different_key_with_the_same_name_is_refused(self, site):
        set_keys(site, k1=NEW)

        assert '"k1"' in refusal(site, "--yes")
        assert on_plane(site, "ls -A /var/lib/orchestrator | grep served || true") == ""

    def test_missing_kubeconfig_is_refused(self, site):
        on_plane(site, "mv /etc/kubernetes/admin.conf /root")
        try:
            assert "NoKubeconfig" in refusal(site, "--dry-run")
        finally:
            on_plane(site, "mv /root/admin.conf /etc/kubernetes")

    def test_stopped_etcd_without_ctr_is_refused_in_the_dry_run(self, site):
        set_keys(site, k2=NEW)
        on_plane(site, f"mv {MANIFEST} /etc/kubernetes/manifests/etcd.yaml /root")
        until("etcd and the API server to stop", lambda: not on_plane(site, "pidof etcd kube-apiserver || true"))
        ctr = on_plane(site, "command -v ctr").strip()
        on_plane(site, f"mv {ctr} /root/ctr")
        try:
            assert all(word in refusal(site, "--dry-run") for word in ("etcdctl", "etcdutl", "/usr/local/bin"))
        finally:
            on_plane(site, f"mv /root/ctr {ctr}")

    def test_rotated_key_is_refused_while_the_api_is_down(self, site):
        assert '"k1"' in refusal(site, "--yes")

    def test_restore_works_with_the_old_key_added_and_keeps_the_running_version(self, site):
        set_keys(site, k2=NEW, k1=OLD)

        done = site.command(*RESTORE, "--yes")

        assert "could not test" not in done.stderr
        assert site.real.read("secret", "db")["data"] == {"password": "aHVudGVyMg=="}
        assert "kubernetesVersion: v1.33.4" in kubeadm_config(site)
        for secret in (OLD, NEW):
            assert not any(secret.encode() in f.read_bytes() for f in site.command.runs.rglob("*") if f.is_file())

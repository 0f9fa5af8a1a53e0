"""Rollbacks on real nodes keep the settings that were changed since the upgrade, and `undo` reverts a rollback."""

import base64

import pytest
import yaml

from lab.state import Shape
from orchestrator.cluster.facts.emulation import dump_as_kubeadm
from tests.fakes.encryption import IDENTITY, configuration, provider
from tests.fakes.encryption import NEW as KEY
from tests.lab.real import until
from tests.lab.upgrading import APPLY, NEW, OLD, RETRY_TIMEOUT_S, own_cluster, until_reported

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
TRIAL = (*APPLY, "--trial")
ROLLBACK = ("upgrade", "rollback", "--yes", "--ssh", "--log-format", "json")
MANIFESTS = "/etc/kubernetes/manifests"
KEYS = "/etc/kubernetes/enc/keys.yaml"
ENCRYPTION = f"--encryption-provider-config={KEYS}"
#: The API server of 1.34 has this flag, and that of 1.33 does not.
NEW_FLAG = "--coordinated-leadership-lease-duration=15s"


@pytest.fixture
def site(tmp_path):
    with own_cluster("uf-settings", tmp_path, shape=Shape(1, 1)) as made:
        yield made


def write(site, path, text):
    encoded = base64.b64encode(text.encode()).decode()
    site.access.ssh(site.plane, f"echo {encoded} | base64 -d > /etc/kubernetes/new && mv /etc/kubernetes/new {path}")


def edit(site, name, change):
    pod = yaml.safe_load(site.access.ssh(site.plane, f"cat {MANIFESTS}/{name}.yaml"))
    change(pod["spec"], pod["spec"]["containers"][0])
    write(site, f"{MANIFESTS}/{name}.yaml", dump_as_kubeadm(pod))


def wait_for_server(site, flag, *, present=True):
    def restarted():
        arguments = site.access.ssh(site.plane, "cat /proc/$(pidof kube-apiserver)/cmdline 2> /dev/null || true")
        if not arguments or (flag in arguments) is not present:
            return False
        return site.real.attempt("get", "--raw", "/readyz").returncode == 0

    until("the API server to restart", restarted, RETRY_TIMEOUT_S)


def encrypt_secrets(site, *more_flags):
    """Turn on encryption at rest as the Kubernetes documentation describes it."""

    def change(spec, container):
        container["command"] += [ENCRYPTION, *more_flags]
        container["volumeMounts"].append({"name": "enc", "mountPath": "/etc/kubernetes/enc", "readOnly": True})
        spec["volumes"].append({"name": "enc", "hostPath": {"path": "/etc/kubernetes/enc"}})

    site.access.ssh(site.plane, "mkdir -p /etc/kubernetes/enc")
    write(site, KEYS, configuration(provider("aescbc", k1=KEY), IDENTITY))
    edit(site, "kube-apiserver", change)
    wait_for_server(site, ENCRYPTION)
    site.real.kubectl("create", "secret", "generic", "paid", "--from-literal=order=1")


def server_version(site):
    return yaml.safe_load(site.real.kubectl("get", "--raw", "/version"))["gitVersion"]


def edits_seen_by_kubeadm(site):
    diff = site.access.ssh(site.plane, f"kubeadm upgrade diff v{OLD}").splitlines()
    return [line for line in diff if line.startswith(("+ ", "- "))]


def test_encryption_that_began_in_a_trial_survives_undo_and_rollback(site):
    # As on kind without a registry: containerd has its own pause image, and kubeadm's cannot be pulled.
    for node in site.nodes:
        site.access.ssh(node, "echo 127.0.0.1 registry.k8s.io >> /etc/hosts")
        site.access.ssh(node, "ctr -n k8s.io images rm registry.k8s.io/pause:3.10.1")
    site.command(*TRIAL, "--no-try-data", timeout_s=RETRY_TIMEOUT_S)
    encrypt_secrets(site, NEW_FLAG)

    undecryptable = site.command(*ROLLBACK, "--old-settings", code=20, timeout_s=RETRY_TIMEOUT_S).stderr
    unknown = site.command(*ROLLBACK, code=20, timeout_s=RETRY_TIMEOUT_S).stderr
    assert "--accept UndecryptableData" in undecryptable
    assert NEW_FLAG.partition("=")[0] in unknown.partition("UnknownFlags (")[2]

    # With the flag, the older API server does not start.
    process = site.command.start(*ROLLBACK, "--accept", "unknown-flags")
    until_reported(site.command, process, "kubeadm.rollback")
    until("the older manifest", lambda: site.access.ssh(site.plane, f"grep -sl v{OLD} {MANIFESTS}/kube-sch* || true"))
    process.kill()
    process.wait()
    until("the kubelet", lambda: site.access.ssh(site.plane, "systemctl is-active kubelet || true").strip() == "active")
    site.command("undo", "last", "--yes", timeout_s=RETRY_TIMEOUT_S)
    assert server_version(site) == f"v{NEW}"

    edit(site, "kube-apiserver", lambda _, container: container["command"].remove(NEW_FLAG))
    wait_for_server(site, NEW_FLAG, present=False)
    site.access.ssh(site.plane, "rm /etc/kubernetes/tmp/kubeadm-backup-manifests-*/kube-scheduler.yaml")
    site.command(*ROLLBACK, timeout_s=RETRY_TIMEOUT_S)

    assert server_version(site) == f"v{OLD}"
    assert site.real.read("secret/paid")["data"] == {"order": "MQ=="}
    edits = edits_seen_by_kubeadm(site)
    assert [line for line in edits if not ("enc" in line or line.endswith(("readOnly: true", "hostPath:")))] == []
    assert f"-    - {ENCRYPTION}" in edits


def test_rollback_onto_older_data_checks_the_keys_and_keeps_etcd_flags(site):
    quota = "--quota-backend-bytes=4294967296"
    site.command(*APPLY, "--no-try-data", "--nodes", site.plane, timeout_s=RETRY_TIMEOUT_S)
    edit(site, "etcd", lambda _, container: container["command"].append(quota))
    encrypt_secrets(site)
    write(site, KEYS, configuration(provider("aescbc", k1=KEY)))

    plain_data = site.command(*ROLLBACK, site.plane, code=20, timeout_s=RETRY_TIMEOUT_S).stderr
    write(site, KEYS, configuration(provider("aescbc", k1=KEY), IDENTITY))
    site.command(*ROLLBACK, site.plane, timeout_s=RETRY_TIMEOUT_S)

    assert "--accept UndecryptableData" in plain_data
    assert server_version(site) == f"v{OLD}"
    flags = site.access.ssh(site.plane, "cat /proc/$(pidof etcd)/cmdline /proc/$(pidof kube-apiserver)/cmdline")
    assert {quota, ENCRYPTION, "--experimental-initial-corrupt-check=true"} <= set(flags.split("\0"))

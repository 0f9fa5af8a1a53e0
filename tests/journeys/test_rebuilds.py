"""The only control plane node loses its disks again and again, and is rebuilt from a recovery set."""

import base64
import json
import re
import shlex
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pyrage
import pytest
import yaml

from lab import cluster, kms, ssh
from lab.state import Shape
from tests.journeys import customized, etcd, journals, outcome, stages
from tests.journeys.interruptions import (
    kill_in_each_step,
)
from tests.journeys.journey import Setup
from tests.journeys.rebuilding import lose_the_control_plane, rebuild, unencrypted_files
from tests.lab.real import lab, until
from tests.lab.upgrading import NEW, OLD

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 1), customized=True)
HOST = "journey-control-plane"
REBUILD = rebuild(HOST)
ENCRYPTED_BACKUP = "--from ./backups -i key.txt"
#: Everything that a rebuild could leave on a machine, except etcd's data.
STATE = r"""
find /etc/kubernetes /var/lib/kubelet /etc/default/kubelet -type f -exec sha256sum {} + 2>&- | sort || true
pidof etcd kube-apiserver kube-controller-manager kube-scheduler || true
"""
FAILING_KUBEADM = 'case "$*" in *certs*) echo "it does not sign" >&2; exit 1;; esac'
KMS_SOCKET = "/etc/kubernetes/enc/kms.sock"
# A static pod with a directory that its host does not have is not started. Source: Kubernetes, "hostPath volume types".
BREAK_THE_API_SERVER = r"""
m=/etc/kubernetes/manifests/kube-apiserver.yaml
sed -e 's#^    volumeMounts:#&\n    - {mountPath: /no/such, name: missing}#' \
  -e 's#^  volumes:#&\n  - {hostPath: {path: /no/such, type: Directory}, name: missing}#' "$m" > /root/new.yaml
mv /root/new.yaml "$m"
i=0; while pidof kube-apiserver > /dev/null; do i=$((i + 1)); [ $i -lt 180 ]; sleep 1; done
"""
# What docs/how-to/manual-restore.md says to do by hand, once the two files are opened.
BY_HAND = r"""
tar -x -C / --exclude '*/kubelet.conf' < /root/set.tar
mkdir /root/manifests && mv /etc/kubernetes/manifests/*.yaml /root/manifests/
/tools/etcdutl snapshot restore /root/snapshot.db --data-dir /var/lib/etcd --name NODE \
  --initial-cluster NODE=https://ADDRESS:2380 --initial-advertise-peer-urls https://ADDRESS:2380 \
  --initial-cluster-token new-1 --bump-revision 1000000000 --mark-compacted
kubeadm init phase kubeconfig kubelet --node-name NODE --apiserver-advertise-address ADDRESS \
  --control-plane-endpoint ENDPOINT --kubernetes-version VERSION
mv /root/manifests/*.yaml /etc/kubernetes/manifests/ && systemctl restart kubelet
"""


def _read_the_snapshot_without_an_api_server(journey):
    journey.expect_downtime()
    journey.ssh(HOST, BREAK_THE_API_SERVER)

    journey.run(f"orchestrator etcd drill last --api-server {ENCRYPTED_BACKUP}")
    secret = journey.run(f"orchestrator etcd extract last secret default/{outcome.SECRET_NAME} {ENCRYPTED_BACKUP}")

    assert base64.b64encode(outcome.SECRET_VALUE.encode()).decode() in secret.text


def _reinstall_sshd(journey):
    """A reinstalled machine has other host keys, and is refused until the operator confirms them."""
    journey.ssh(HOST, "rm /etc/ssh/ssh_host_*; ssh-keygen -q -A; systemctl restart ssh")
    assert "hosts trust" in journey.run(REBUILD, codes=(11,)).unwrapped
    journey.run(f"orchestrator hosts trust {HOST} --accept HostKeyChanged --yes")


@contextmanager
def _forwarding(journey, plugin):
    """Give the control plane node the socket of a KMS plugin on this machine."""
    journey.ssh(HOST, f"mkdir -p $(dirname {KMS_SOCKET}); rm -f {KMS_SOCKET}")
    argv = ["ssh", "-F", str(ssh.config(journey.site.real.cluster)), "-N", "-o", "ExitOnForwardFailure=yes"]
    with subprocess.Popen([*argv, "-R", f"{KMS_SOCKET}:{plugin.socket}", HOST]) as process:
        try:
            until("the socket", lambda: journey.ssh(HOST, f"ls {KMS_SOCKET} 2>&- || true"))
            yield
        finally:
            process.terminate()


def _encrypt_with(journey, *providers):
    """Restart the API server with these providers, and rewrite the Secrets."""
    configuration = shlex.quote(json.dumps(kms.configuration(*providers)))
    script = f"echo {configuration} > {customized.ENCRYPTION}; pkill -KILL -x kube-apiserver; systemctl restart kubelet"
    journey.ssh(HOST, script)
    outcome.wait_for_hosts(journey)
    kubectl = journey.site.real.kubectl
    kubectl("replace", "-f", "-", stdin=kubectl("get", "secrets", "-A", "-o", "json"))


def rebuild_once_the_machine_is_clean_and_matches(journey):
    stages.back_up_with_a_new_key(journey)
    journey.run(REBUILD, codes=(20,))  # the cluster still works
    _read_the_snapshot_without_an_api_server(journey)
    used = journey.run(REBUILD, codes=(20,))

    lose_the_control_plane(journey)
    _reinstall_sshd(journey)
    clean = journey.ssh(HOST, STATE)
    journey.ssh(HOST, "echo 127.0.0.1 elsewhere >> /etc/hosts; hostname elsewhere")  # sudo resolves the name
    with journey.site.real.ahead_of(HOST, "kubeadm", f"echo v{NEW}; exit"):
        different = journey.run(REBUILD, codes=(20,))
    journey.ssh(HOST, f"hostname {HOST}")
    with journey.site.real.ahead_of(HOST, "kubeadm", FAILING_KUBEADM):
        failed = journey.run(REBUILD, codes=(11,))
    journey.run("orchestrator undo last")
    undone = journey.ssh(HOST, STATE)
    journey.restore(REBUILD)

    assert "etcd is running" in used.unwrapped
    assert "elsewhere" in different.text
    assert f"v{NEW}" in different.text
    assert "it does not sign" in failed.unwrapped
    assert undone == clean
    assert unencrypted_files(journey) == []


def undo_that_and_rebuild_despite_a_kill_in_each_step(journey):
    run = journals.latest_run(journey)
    stages.back_up_with_a_new_key(journey)
    journey.expect_downtime()

    with journey.restoring():
        journey.run(f"orchestrator undo {run.id}")
        assert journey.ssh(HOST, "ls /var/lib/etcd; ls /var/lib/etcd/.rebuilt-*").split() == ["lost+found", "member"]
        kill_in_each_step(journey, REBUILD)

    assert unencrypted_files(journey) == []


def rebuild_with_keys_from_a_kms_plugin(journey):
    provider = kms.provider(f"unix://{KMS_SOCKET}")
    local = yaml.safe_load(journey.ssh(HOST, f"cat {customized.ENCRYPTION}"))["resources"][0]["providers"]
    with tempfile.TemporaryDirectory() as directory, kms.running(Path(directory) / "kms") as plugin:
        with _forwarding(journey, plugin):
            _encrypt_with(journey, provider, *local)
            etcd.etcdctl(journey, HOST, f"get /registry/secrets/default/{outcome.SECRET_NAME} | grep -ac k8s:enc:kms")
            [tried] = journey.read("orchestrator upgrade plan --try-data --keep-edits")["triedData"]
            stages.back_up_with_a_new_key(journey)
            _read_the_snapshot_without_an_api_server(journey)
        lose_the_control_plane(journey)
        with _forwarding(journey, plugin):
            journey.restore(REBUILD)
            _encrypt_with(journey, *local, provider)
            _encrypt_with(journey, *local)

    assert (tried["failure"], tried["problems"]) == ("", [])


def rebuild_by_hand(journey):
    stages.back_up_with_a_new_key(journey)
    lose_the_control_plane(journey)
    identity = pyrage.x25519.Identity.from_str((journey.home / "key.txt").read_text().strip())
    for name, pattern in (("set.tar", "*.recovery.tar.zst.age"), ("snapshot.db", "*.db.zst.age")):
        compressed = pyrage.decrypt(max((journey.home / "backups").glob(pattern)).read_bytes(), [identity])
        content = subprocess.run(["zstd", "-d"], input=compressed, capture_output=True, check=True).stdout
        lab("ssh", HOST, "--", f"cat > /root/{name}", stdin=content)
    _, node = cluster.find_node(HOST)
    values = {"NODE": HOST, "ADDRESS": node.address, "ENDPOINT": f"{HOST}:6443", "VERSION": f"v{OLD}"}

    with journey.restoring():
        journey.ssh(HOST, "rmdir /var/lib/etcd/lost+found")
        journey.ssh(HOST, re.sub("|".join(values), lambda found: values[found[0]], BY_HAND))
        outcome.wait_for_hosts(journey)

    # A snapshot contains the Lease of the run that took it. The next run must take that over, and release it.
    stages.back_up_with_a_new_key(journey)


def upgrade_and_keep_the_edits(journey):
    journey.run("orchestrator upgrade apply --keep-edits")

    stages.assert_version(journey, NEW)
    journey.site.real.kubectl("create", "secret", "generic", "after-the-upgrade")
    assert journey.ssh(HOST, "grep after-the-upgrade /var/log/kubernetes/audit.log")


STAGES = (
    rebuild_once_the_machine_is_clean_and_matches,
    undo_that_and_rebuild_despite_a_kill_in_each_step,
    rebuild_with_keys_from_a_kms_plugin,
    rebuild_by_hand,
    upgrade_and_keep_the_edits,
)


def test_stage(travel, stage):
    travel(stage)

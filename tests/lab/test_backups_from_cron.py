"""The cron lines of the backup guide on a real cluster, whose operator has set `ETCDCTL_*` for all logins."""

import re
import shlex
import shutil

import pyrage
import pytest

from lab import s3, ssh
from lab.installation import CHECKOUT
from tests.api.command import Command
from tests.fakes.disk import flip_a_bit
from tests.lab.real import CONTROL_PLANE

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
FAILED = 40
VARIABLES = """\
ETCDCTL_API=3
ETCDCTL_ENDPOINTS=https://127.0.0.1:2379
ETCDCTL_CACERT=/etc/kubernetes/pki/etcd/ca.crt
ETCDCTL_CERT=/etc/kubernetes/pki/etcd/server.crt
ETCDCTL_KEY=/etc/kubernetes/pki/etcd/server.key
"""


@pytest.fixture
def orchestrator(real, tmp_path):
    """The command in an environment as bare as cron's, with a bucket. It reaches the hosts over SSH."""
    (tmp_path / ".ssh").mkdir(mode=0o700)
    shutil.copy(ssh.config(real.cluster), tmp_path / ".ssh" / "config")
    real.ssh(CONTROL_PLANE, f"printf %s {shlex.quote(VARIABLES)} >> /etc/environment")
    with s3.running(tmp_path / "s3") as server:
        server.make_bucket("backups")
        yield Command(real.cluster.kubeconfig, tmp_path, {"ORCHESTRATOR_SSH": "true", **server.environment})
    real.ssh(CONTROL_PLANE, "sed -i /^ETCDCTL_/d /etc/environment")


def cron_lines(directory):
    """Return the arguments of the guide's backup and of its check, for files in this directory."""
    guide = (CHECKOUT / "docs/how-to/backup.md").read_text()
    guide = guide.replace("$PROD", re.search(r"PROD=(.*)", guide)[1])
    lines = re.findall(r"(?m)^    [\d*/ ]+ root orchestrator (.*)$", guide)
    return [shlex.split(line.replace("/etc/orchestrator", str(directory))) for line in lines]


def test_damaged_copy_is_noticed_and_an_intact_one_is_restored(real, place, orchestrator, tmp_path):
    identity, local = pyrage.x25519.Identity.generate(), tmp_path / "local"
    key, settings = tmp_path / "key.txt", tmp_path / "prod.yaml"
    key.touch(mode=0o600)
    key.write_text(f"{identity}\n")
    settings.write_text(
        f"backup:\n  to: [{local}, s3://backups/prod]\n  recipients: [{identity.to_public()}]\n  keep: last=2\n"
    )
    shutil.copy(real.cluster.kubeconfig, tmp_path / "prod.conf")
    back_up, check = cron_lines(tmp_path)
    assert "ETCDCTL_ENDPOINTS" in real.ssh(CONTROL_PLANE, "env")
    for number in range(3):
        place.kubectl("create", "configmap", f"before-{number}")
        done = orchestrator(*back_up, "--drill")
        assert done.stdout + done.stderr == ""
    passed = orchestrator(*check)
    assert passed.stdout + passed.stderr == ""

    older, newest = sorted(local.glob("*.db.zst.age"))
    flip_a_bit(newest)
    noticed = orchestrator(*check, code=FAILED)
    orchestrator("etcd", "prune", "--keep", "last=1", "--config", str(settings))
    place.kubectl("delete", "configmap", "before-2")
    orchestrator("etcd", "restore", "last", "--yes", "-i", str(key), "--config", str(settings))

    assert newest.name in noticed.stderr
    assert older.exists()
    place.kubectl("get", "configmap", "before-2")
    orchestrator("etcd", "cleanup", "last", "--yes")

"""After kubeadm has restored the old etcd manifest, the new one comes back only if the old etcd refuses the data."""

import os

import pytest

from orchestrator.commands.upgrade.steps import RUN_KUBEADM
from tests.fakes.apt_scripts import host_with_fake_apt
from tests.fakes.shellhost import real
from tests.fakes.static_pods import static_pod

MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
JOB = "/var/lib/orchestrator/run/step"
LOG = "/var/log/pods/kube-system_etcd-cp-1_0123/etcd/1.log"
OLD, NEW = (static_pod("etcd", image=f"registry.k8s.io/etcd:{tag}") for tag in ("3.5.21-0", "3.6.5-0"))
REFUSAL = '{"level":"fatal","msg":"invalid downgrade; server version is lower than determined cluster version"}'
SCHEMA_REFUSAL = '{"level":"error","msg":"Failed to validate schema"}'
RESTART = "rm -r /proc/4*"
RESTORE = f"mv /root/old.yaml {MANIFEST}"
UNTIL_MANIFEST_IS_NEW = f"until cmp -s {MANIFEST} {JOB}/new-etcd.yaml; do :; done"


@pytest.fixture
def host(tmp_path):
    made = host_with_fake_apt(tmp_path)
    made.write(MANIFEST, OLD)
    made.write("/root/new.yaml", NEW)
    made.write(LOG)
    made.start_static_pod("etcd")
    os.mkfifo(made.path("/watching"))
    # The first pause shows that the old manifest has been read.
    made.program("sleep", f"[ $(grep -c ^sleep /calls) != 1 ] || echo > /watching; exec {real('sleep')} 0.001")
    return made


def logs(line, written="tomorrow"):
    return f"echo '{line}' > /root/log; touch -d {written} /root/log; mv /root/log {LOG}"


def upgrade(host, *then, rc=1):
    """Run a kubeadm that replaces the manifest, and then runs these commands."""
    replace = f"cat /watching; mv {MANIFEST} /root/old.yaml; mv /root/new.yaml {MANIFEST}"
    host.program("kubeadm", "\n".join((replace, UNTIL_MANIFEST_IS_NEW, *then, f"exit {rc}")))
    done = host.run(RUN_KUBEADM, "no", "kubeadm", "upgrade", "node", before=f"mkdir -p {JOB}; cd {JOB}")
    assert done.returncode == rc
    assert not any(host.path("/run").iterdir())
    assert [path.name for path in host.path(MANIFEST).parent.iterdir()] == ["etcd.yaml"]
    return done


@pytest.mark.parametrize("refusal", [REFUSAL, SCHEMA_REFUSAL], ids=["3.5", "3.6"])
def test_new_manifest_comes_back_if_the_old_etcd_refuses_the_data(host, refusal):
    done = upgrade(host, RESTART, RESTORE, logs(refusal))

    assert host.read(MANIFEST) == NEW
    assert "@@kept-new-etcd" in done.stdout


@pytest.mark.slow
@pytest.mark.parametrize(
    "log",
    [logs("ready to serve client requests"), logs(REFUSAL, "yesterday")],
    ids=["ready", "stale"],
)
def test_old_manifest_stays_without_a_new_refusal(host, log):
    done = upgrade(host, RESTART, RESTORE, log)

    assert host.read(MANIFEST) == OLD
    assert "@@kept-new-etcd" not in done.stdout


def test_new_manifest_comes_back_while_kubeadm_waits_for_the_old_etcd(host):
    done = upgrade(host, RESTART, RESTORE, logs(REFUSAL), UNTIL_MANIFEST_IS_NEW)

    assert host.read(MANIFEST) == NEW
    assert "@@kept-new-etcd" in done.stdout


@pytest.mark.parametrize("rc", [0, 1])
def test_nothing_is_reported_if_kubeadm_keeps_the_new_manifest(host, rc):
    done = upgrade(host, RESTART, logs(REFUSAL), rc=rc)

    assert host.read(MANIFEST) == NEW
    assert "@@kept-new-etcd" not in done.stdout

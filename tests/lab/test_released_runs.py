"""A release starts a run on real nodes and is killed. Today's program resumes or undoes it."""

import pytest

from lab import gobuild, versions
from lab.installation import RELEASES_ON_NODES
from lab.state import Shape
from tests.lab import certifying
from tests.lab.real import lab, until
from tests.lab.upgrading import COMPONENTS, NEW, OLD, RETRY_TIMEOUT_S, as_wanted, events, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]

UPGRADE = ("upgrade", "apply", "--to", "1.34", "--accept", "EtcdVersion")
RESTORE = ("etcd", "restore", "last")
STOP = ("cluster", "stop", "--no-snapshot")


def pytest_generate_tests(metafunc):
    """The oldest release had no `cluster stop`, `certificates` or `--trial`."""
    is_newer_command = metafunc.function in (test_cluster_stop, test_replace_ca, test_trial)
    # pytest groups tests by a parameter's index, so the lists must begin alike.
    metafunc.parametrize("commit", RELEASES_ON_NODES[:1] if is_newer_command else RELEASES_ON_NODES, scope="module")


@pytest.fixture(scope="module")
def site(tmp_path_factory, commit):
    """A new cluster for each release, because the last test upgrades it."""
    with own_cluster("released", tmp_path_factory.mktemp(commit), shape=Shape(1, 1)) as made:
        made.command.extra["ORCHESTRATOR_SSH"] = "true"
        certifying.with_own_kubeconfig(made.command)
        # Early releases could not restore with the etcdctl of etcd 3.5, and told their users to install etcdutl.
        etcdutl = (gobuild.etcd(versions.KUBERNETES[OLD].etcd) / "etcdutl").read_bytes()
        lab("ssh", made.plane, "--", "install /dev/stdin /usr/local/bin/etcdutl", stdin=etcdutl)
        yield made


def killed_in(site, commit, action, *words, node=None, once=lambda: True):
    """Run a release until it is in a step and `once()` is true, and kill it. Return the run's ID."""
    old = site.command.release(commit)
    process = old.start(*words, "--yes", "--ssh", "--log-format", "json")

    def started():
        steps = (each for each in events(old) if each["event"] == "step.started")
        return [each for each in steps if each["action"] == action and node in (None, each["node"])]

    until(action, lambda: (started() and once()) or process.poll() is not None, RETRY_TIMEOUT_S)
    assert process.poll() is None, old.stderr
    process.kill()
    process.wait()
    return started()[0]["run"]


def finish(site, command, run):
    """Resume or undo a run with today's program."""
    site.command(command, run, *(["--yes"] if command == "undo" else []), timeout_s=2 * RETRY_TIMEOUT_S)


def runs_kubeadm(site, node):
    return bool(site.access.ssh(node, "pgrep -f '^kubeadm upgrade' || true").strip())


def has_configmap(site, name):
    return bool(site.real.kubectl("get", "configmap", name, "--ignore-not-found", "-o", "name").strip())


def assert_healthy(site):
    assert site.command.json("status", "--hosts")["unfinished"] == []
    assert not any(cordoned for _, cordoned in site.kubelets().values())
    assert certifying.runs_a_new_pod(site)


@pytest.mark.parametrize(("command", "keeps_later_data"), [("undo", True), ("resume", False)])
def test_restore(site, commit, command, keeps_later_data):
    site.command.release(commit)("etcd", "backup", "--no-recovery-set", "--ssh")
    site.real.kubectl("create", "configmap", f"before-{command}")

    finish(site, command, killed_in(site, commit, "restore.swap", *RESTORE))

    assert has_configmap(site, f"before-{command}") == keeps_later_data
    assert_healthy(site)


@pytest.mark.parametrize("command", ["undo", "resume"])
def test_cluster_stop(site, commit, command):
    finish(site, command, killed_in(site, commit, "power.halt", *STOP))

    if command == "resume":
        assert site.real.attempt("get", "nodes", "--request-timeout=5s").returncode != 0
        site.command("cluster", "start", "--yes", timeout_s=RETRY_TIMEOUT_S)
    assert_healthy(site)


def test_replace_ca(site, commit):
    """A CA replacement has no undo."""
    ca_file = (site.plane, "/etc/kubernetes/pki/ca.crt")
    before = certifying.by_file(site.command)[ca_file]

    run = killed_in(site, commit, "certificates.restart", "certificates", "replace-ca")
    finish(site, "resume", run)

    certifying.share_kubeconfig(site)
    assert certifying.by_file(site.command)[ca_file]["ends"] > before["ends"]
    assert_healthy(site)


def test_trial(site, commit):
    run = killed_in(site, commit, "kubeadm.upgrade", *UPGRADE, "--trial", once=lambda: runs_kubeadm(site, site.plane))

    finish(site, "resume", run)
    assert site.command.json("status")["trial"]["emulated"] == "1.33"

    site.command("upgrade", "rollback", "--yes", timeout_s=RETRY_TIMEOUT_S)
    assert site.running()["kube-apiserver"] == f"v{OLD}"
    assert_healthy(site)


def test_upgrade_is_undone(site, commit):
    finish(site, "undo", killed_in(site, commit, "node.drain", *UPGRADE))

    assert_healthy(site)


def test_upgrade_is_resumed(site, commit):
    [worker] = site.workers

    finish(site, "resume", killed_in(site, commit, "kubeadm.upgrade", *UPGRADE, node=worker))

    assert {site.running()[name] for name in COMPONENTS} == {f"v{NEW}"}
    assert site.host(worker)["package"] == as_wanted()["package"]
    assert_healthy(site)

"""On real nodes: a command is refused in an unfinished state, and the command that it prints ends that state."""

import shlex

import pytest

from lab.state import Shape
from tests.lab.real import until
from tests.lab.upgrading import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
MANIFESTS = "/etc/kubernetes/manifests"
REPLACE_CA = ("certificates", "replace-ca", "--dry-run")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with own_cluster("states", tmp_path_factory.mktemp("states"), shape=Shape(1, 1), packages="none") as made:
        made.command.extra["ORCHESTRATOR_SSH"] = "true"
        yield made


def remedy(site, *words, code=20):
    """Return the first remedy of a command that is refused."""
    said = site.command(*words, code=code).stderr
    return next(line.removeprefix("hint: ") for line in said.splitlines() if line.startswith("hint: "))


def words_of(printed):
    program, *words = shlex.split(printed, comments=True)
    assert program == "orchestrator"
    return words


def states(site, *flags):
    return [each["state"] for each in site.command.json("status", *flags)["unfinished"]]


class TestStates:
    def test_stray_manifest_is_moved_away_by_the_printed_command(self, site):
        site.access.ssh(site.plane, f"cp {MANIFESTS}/kube-scheduler.yaml '{MANIFESTS}/scheduler copy.bak'")
        assert states(site, "--hosts") == ["stray-manifest"]

        site.access.ssh(site.plane, remedy(site, *REPLACE_CA))

        assert states(site, "--hosts") == []

    def test_stopped_cluster_suggests_start_which_quotes_a_crashing_api_server(self, site):
        site.command("etcd", "backup")
        site.command("cluster", "stop", "--yes", "--no-snapshot")

        remedies = {
            remedy(site, "certificates", "renew", "--yes"),
            remedy(site, "etcd", "restore", "last", "--dry-run"),
            remedy(site, "status", "--hosts", code=12),
        }
        [start] = [words_of(printed) for printed in remedies]
        server = f"{MANIFESTS}/kube-apiserver.yaml"
        site.access.ssh(site.plane, f"sed -i 's/--allow-privileged/--allow-everything/' {server}")
        waiting = site.command.start(*start, "--yes", "--timeout", "3m")
        until("the start to quote the crash", lambda: "--allow-everything" in site.command.stderr, 180)
        # A kubelet that started without an API server does not replace a static pod: see kubelet.sh.
        repair = f"sed -i 's/--allow-everything/--allow-privileged/' {server}; systemctl restart kubelet"
        site.access.ssh(site.plane, repair)

        assert waiting.wait(600) == 0, site.command.stderr
        assert "etcd exited: closed" not in site.command.stderr
        assert states(site, "--hosts") == []

    def test_killed_restore_is_finished_by_the_printed_command(self, site):
        restore = site.command.start("etcd", "restore", "last", "--yes")
        moved = "ls /etc/kubernetes/orchestrator-*/kube-scheduler.yaml 2> /dev/null || true"
        until("the restore to stop components", lambda: site.access.ssh(site.plane, moved).strip(), 300)
        restore.kill()
        restore.wait()

        resume = words_of(remedy(site, "etcd", "restore", "last", "--dry-run"))
        site.command(*resume)

        assert resume[0] == "resume"
        assert states(site, "--hosts") == []

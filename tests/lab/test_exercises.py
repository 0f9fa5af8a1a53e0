"""Short tests on one cluster with real nodes, with the program installed without the lock file.

First come the maintenance exercises of administration courses, which `make test-nodes` runs. The suite `exercises`
adds a short case for each other command that changes a host. Each test starts from what the previous one left.
The suite `exercises-1.20` sets LAB_VERSION.
"""

import pytest

from lab import systempackages
from tests.lab import certifying
from tests.lab.etcd_database import fragment, is_fragmented
from tests.lab.exercises import Exercises, boot_ids, cordoned, course_cluster
from tests.lab.real import lab
from tests.lab.upgrading import machine

pytestmark = pytest.mark.lab
CONTROL_PLANE_FILES = "cat /etc/kubernetes/manifests/*.yaml /etc/kubernetes/pki/*.crt | sha256sum"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with course_cluster(tmp_path_factory) as made:
        yield made


class TestOneCluster(Exercises):
    @pytest.mark.lab_full
    def test_etcd_is_defragmented(self, site):
        fragment(site.access, [site.plane])

        site.command("etcd", "defrag", "--above", "0", "--at-least", "0")

        assert not is_fragmented(site.access, site.plane)
        assert "Nothing to do" in site.command("etcd", "defrag").stdout
        assert site.command.json("etcd", "status")["troubles"] == []

    @pytest.mark.lab_full
    @pytest.mark.parametrize("command", ["os-upgrade", "reboot"])
    def test_the_worker_is_rebooted_with_its_updates(self, site, command):
        [worker], before = site.workers, boot_ids(site)
        if command == "os-upgrade":
            lab("packages", worker, "older")

        site.command(command, worker, "--yes")

        assert [node for node, boot_id in boot_ids(site).items() if boot_id != before[node]] == [worker]
        assert (cordoned(site), site.real.ready(worker)) == ([], "True")
        assert site.access.ssh(worker, "dpkg-query -W -f '${Version}' lab-plain") == systempackages.NEWER

    @pytest.mark.lab_full
    def test_the_cluster_is_stopped_and_started(self, site):
        site.command("cluster", "stop", "--yes")
        while_stopped = site.real.attempt("get", "nodes", "--request-timeout=1s")

        started = site.command.json("cluster", "start", "--yes")

        assert while_stopped.returncode != 0
        assert started["applications"]
        assert [each for each in started["applications"] if each["ready"] < each["readyBefore"]] == []
        assert cordoned(site) == []

    @pytest.mark.lab_full
    def test_certificates_are_renewed(self, site):
        certifying.renew_and_check(site)

    @pytest.mark.lab_full
    def test_a_machine_joins_as_a_worker_and_is_removed_again(self, site):
        with machine("course-spare", site.real.cluster, site.command) as spare:
            site.command("node", "add", spare, "--role", "worker", "--accept", "SystemVerification")
            joined = site.real.ready(spare)

            site.command("node", "remove", spare, "--yes")

            assert joined == "True"
            assert sorted(site.kubelets()) == site.nodes
            assert site.real.ssh(spare, "ls /etc/kubernetes/*.conf 2> /dev/null; true") == ""

    @pytest.mark.lab_full
    def test_the_commands_that_take_minutes_examine_the_hosts_and_change_nothing(self, site):
        """Their real runs are in other suites."""
        before = site.access.ssh(site.plane, CONTROL_PLANE_FILES)

        site.command("certificates", "replace-ca", "--dry-run", code=3)
        site.command("etcd", "replace-member", site.plane, "--yes", code=20)  # it is the only member
        site.command("upgrade", "rollback", site.plane, "--yes", code=20)  # the worker would be newer
        site.command("upgrade", "finish", "--yes", code=20)  # there is no trial
        site.command("etcd", "disarm", "--yes")  # there is no alarm

        assert site.access.ssh(site.plane, CONTROL_PLANE_FILES) == before

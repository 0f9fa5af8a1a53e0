"""Control plane hosts that are not nodes, with etcd as a service in three different configurations."""

import shlex

import pytest

from lab.state import Shape
from tests.journeys import etcd, outcome, services, stages
from tests.journeys.interruptions import (
    RESUME,
    in_step,
    kill,
    kill_in_each_step,
)
from tests.journeys.journey import Setup
from tests.journeys.services import SERVERS
from tests.lab.real import lab

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(3, 1), form={"scratch": "hard-way", "packages": "none"})
BACKUP, RESTORE = "orchestrator etcd backup --to ./backups", "orchestrator etcd restore last --from ./backups"
BY_FILE = "/usr/local/bin/etcd --config-file /etc/etcd/etcd.conf.yml"
#: For each host, a drop-in as people have it. The API server depends on etcd. `systemctl start` waits for a quorum for
#: ever (puppetlabs-kubernetes #138). A shell starts etcd (etcd #13526).
ODDITIES = [
    ("kube-apiserver", "[Unit]\nRequires=etcd.service\n"),
    ("etcd", "[Service]\nTimeoutStartSec=0\nRestart=no\n"),
    ("etcd", f"[Service]\nNotifyAccess=all\nExecStart=\nExecStart=/bin/sh -c '{BY_FILE}; exit $$?'\n"),
]


def examine_the_members(journey):
    journey.expect_downtime()
    for host, (unit, text) in zip(journey.etcd_hosts, ODDITIES, strict=True):
        directory = f"/etc/systemd/system/{unit}.service.d"
        journey.ssh(host, f"mkdir -p {directory}; printf %s {shlex.quote(text)} > {directory}/site.conf")
        journey.ssh(host, "systemctl daemon-reload; systemctl restart etcd")
    outcome.wait_for_hosts(journey)

    status = journey.read("orchestrator etcd status")
    certificates = journey.read("orchestrator certificates")["certificates"]

    assert [(each["node"], each["unit"]) for each in status["hosts"]] == [
        (host, "etcd.service") for host in journey.etcd_hosts
    ]
    assert status["troubles"] == []
    assert "Nothing to do" in journey.run("orchestrator etcd defrag").text
    users = {user for each in certificates if not each["authority"] for user in each["usedBy"]}
    assert users >= {"etcd", *SERVERS.split(), "kubelet", "kube-proxy"}
    assert "kubeadm" in journey.refused("orchestrator certificates renew").text


def restore_despite_kills_and_a_reboot(journey):
    journey.back_up(BACKUP)
    with services.keeping_settings(journey), journey.restoring():
        kill(journey, RESTORE, in_step(journey, "restore.swap"))
        lab("power", journey.etcd_hosts[0], "cycle")
        for host in journey.etcd_hosts:
            assert journey.ssh(host, f"systemctl start etcd {SERVERS} || :; pidof etcd {SERVERS} || :") == ""
        assert "unfinished" in journey.run("orchestrator etcd status").text
        screen = kill_in_each_step(journey, RESUME)

    journey.run(screen.command_after("To delete the old data:"))
    assert stages.old_etcd_data(journey) == set()


def restore_from_another_machine_without_data_api_or_etcdutl(journey):
    first, _, third = journey.etcd_hosts
    elsewhere = f"env XDG_STATE_HOME={journey.home}/other-state {RESTORE}"
    journey.back_up(BACKUP)
    with services.keeping_settings(journey):
        for host in journey.etcd_hosts:
            journey.ssh(host, f"systemctl kill -s KILL {SERVERS} || :; systemctl stop {SERVERS} etcd")
            journey.ssh(host, "rm -rf /var/lib/etcd/*; mv /usr/local/bin/etcdutl /root/")
        journey.ssh(first, "rmdir /var/lib/etcd; mv /usr/local/bin/etcdctl /root/")
        # As a manual restore leaves it. Source: Kubespray #980, k0s #891.
        journey.ssh(third, "mkdir -m 700 /var/lib/etcd/default.etcd")

        refused = journey.run(elsewhere, codes=(20,))
        journey.ssh(first, "mv /root/etcdctl /usr/local/bin/")
        journey.restore(elsewhere)

    for host in journey.etcd_hosts:
        journey.ssh(host, "mv /root/etcdutl /usr/local/bin/")
    assert f"/usr/local/bin on {first}" in refused.unwrapped


def replace_each_member_despite_a_kill(journey):
    journey.expect_downtime()
    for host, action in zip(journey.etcd_hosts, ("member.stop", "member.start", "member.add"), strict=True):
        before = etcd.member_ids(journey)
        with services.keeping_settings(journey):
            journey.ssh(host, "systemctl stop etcd; rm -rf /var/lib/etcd/member /var/lib/etcd/*/member")
            journey.ssh(host, "systemctl start --no-block etcd")  # it fails again and again
            kill(journey, f"orchestrator etcd replace-member {host}", in_step(journey, action))
            journey.run(RESUME)
            journey.ssh(host, "systemctl restart etcd")

        assert [name for name, member in etcd.member_ids(journey).items() if member != before[name]] == [host]
        outcome.wait_for_hosts(journey)


STAGES = (
    examine_the_members,
    stages.take_an_encrypted_backup,
    stages.fail_a_restore_on_one_host,
    restore_despite_kills_and_a_reboot,
    restore_from_another_machine_without_data_api_or_etcdutl,
    replace_each_member_despite_a_kill,
    stages.power_the_cluster_off_and_on,
)


def test_stage(travel, stage):
    travel(stage)

"""Each way in which one of three etcd members is lost, and control plane nodes that come and go."""

import re
import signal
import time
from contextlib import contextmanager

import pytest

from lab.state import Shape
from tests.journeys import etcd, outcome, stages
from tests.journeys.interruptions import (
    disturb,
    in_step,
    kill,
    kill_in_each_step,
)
from tests.journeys.journey import Setup
from tests.lab.real import lab, until
from tests.lab.upgrading import join_again

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(3, 1))
HOST, OTHER, SPARE = "journey-control-plane3", "journey-control-plane2", "journey-spare"
REPLACE = f"orchestrator etcd replace-member {HOST}"
RETURN_TO_OLD_DATA = r"""
mv /etc/kubernetes/manifests/etcd.yaml /root/etcd.yaml; while pidof etcd > /dev/null; do sleep 0.2; done
rm -rf /var/lib/etcd/member; mv /root/old /var/lib/etcd/member; mv /root/etcd.yaml /etc/kubernetes/manifests/etcd.yaml
"""
#: A value changes in the database that etcd has mapped, as by a disk or by memory.
CORRUPT = r"""
db=/var/lib/etcd/member/snap/db
grep -abo right-as-rain $db | cut -d: -f1 | while read -r at; do
  printf wrong | dd of=$db bs=1 seek="$at" conv=notrunc status=none
done
grep -q wrong-as-rain $db
"""
#: What the leader asks for when its check of the members finds one that differs.
#: Source: etcd, `corrupt.go`, `triggerCorruptAlarm`; "gRPC gateway".
ALARM = r"""
p=/etc/kubernetes/pki/etcd
curl -sS --fail --cacert $p/ca.crt --cert $p/server.crt --key $p/server.key \
  https://127.0.0.1:2379/v3/maintenance/alarm -d '{"action": "ACTIVATE", "memberID": "%d", "alarm": "CORRUPT"}'
"""


@contextmanager
def _replacing(journey):
    """The block must replace the member on `HOST`, and no other."""
    before = etcd.member_ids(journey)
    yield
    assert [host for host, member in etcd.member_ids(journey).items() if member != before[host]] == [HOST]
    journey.run("orchestrator etcd cleanup last")
    assert stages.old_etcd_data(journey) == set()


def refuse_a_healthy_member_and_a_missing_certificate(journey):
    certificate = "/etc/kubernetes/pki/etcd/peer.crt"
    journey.ssh(HOST, f"mv {certificate} /root/")
    missing = journey.run(f"{REPLACE} --accept HealthyMember", codes=(20,))
    journey.ssh(HOST, f"mv /root/peer.crt {certificate}")

    assert certificate in missing.text
    assert "kubeadm init phase certs" in missing.unwrapped
    assert "--accept HealthyMember" in journey.refused(REPLACE).unwrapped


def undo_after_ctrl_c(journey):
    before = etcd.member_ids(journey)
    etcd.make_leader(journey, HOST)

    command, moment = f"{REPLACE} --accept HealthyMember", in_step(journey, "member.aside")
    disturb(journey, command, moment, lambda _: journey.terminal.kill(signal.SIGINT), codes=(130,))
    journey.run("orchestrator undo last")
    outcome.wait_for_hosts(journey)  # an undo does not wait for the old member, which is normally broken

    assert etcd.member_ids(journey) == before
    assert stages.old_etcd_data(journey) == set()


def replace_an_outdated_member_despite_a_kill_in_each_step(journey):
    with _replacing(journey):
        etcd.make_leader(journey, OTHER)  # a new leader would not know that the member has lost entries
        journey.ssh(HOST, "rm -rf /root/old; cp -a /var/lib/etcd/member /root/old")
        journey.site.real.kubectl("create", "configmap", f"later-{time.time_ns()}")
        journey.ssh(HOST, RETURN_TO_OLD_DATA)
        kill_in_each_step(journey, REPLACE)
        journey.run("orchestrator undo last", codes=(20,))


def replace_a_member_that_somebody_removed(journey):
    with _replacing(journey):
        etcd.etcdctl(journey, OTHER, f"member remove {etcd.member_id(journey, HOST):x}")
        kill(journey, REPLACE, in_step(journey, "member.start", kind="finished"))
        journey.run(re.search(r"orchestrator resume \S+", journey.run(REPLACE, codes=(20,)).text)[0])


def replace_a_member_that_was_broken_when_its_host_booted(journey):
    """Its kubelet has never reached an API server, so it stops no static pod."""
    with _replacing(journey):
        journey.expect_downtime()
        journey.ssh(HOST, "truncate -s 100k /var/lib/etcd/member/snap/db; pkill -KILL -x etcd || true")
        lab("power", HOST, "cycle")
        stages.wait_for_boot(HOST)
        journey.run(REPLACE)
    outcome.wait_for_hosts(journey)


def replace_a_corrupt_member_whose_alarm_blocks_all_writes(journey):
    read = "get /registry/configmaps/default/weather --consistency=s | grep -ao '[a-z]*-as-rain' || true"
    with _replacing(journey):
        journey.expect_downtime()
        journey.site.real.kubectl("create", "configmap", "weather", "--from-literal=it=right-as-rain")
        until("the value on disk", lambda: journey.ssh(HOST, "grep -l right-as-rain /var/lib/etcd/member/snap/db || :"))
        journey.ssh(HOST, CORRUPT)
        journey.ssh(OTHER, ALARM % etcd.member_id(journey, HOST))
        assert HOST in journey.run("orchestrator etcd backup").text
        journey.run(REPLACE)

    assert {etcd.etcdctl(journey, host, read) for host in journey.etcd_hosts} == {"right-as-rain\n"}


def replace_a_machine_by_hand(journey):
    """As docs/how-to/etcd-members.md describes it."""
    member = etcd.member_id(journey, HOST)
    etcd.make_leader(journey, OTHER)
    journey.expect_downtime()
    lab("power", HOST, "off")
    etcd.etcdctl(journey, OTHER, f"member remove {member:x}")
    until("the node to be deleted", lambda: journey.site.real.attempt("delete", "node", HOST).returncode == 0)
    lab("power", HOST, "on")
    stages.wait_for_boot(HOST)

    join_again(journey.site.access, HOST, OTHER)
    outcome.wait_for_hosts(journey)


def add_a_fourth_node_despite_a_kill_in_each_step(journey):
    def tokens():
        selector = "--field-selector=type=bootstrap.kubernetes.io/token"
        return journey.site.real.kubectl("-n", "kube-system", "get", "secrets", selector, "-o", "name")

    before = tokens()
    journey.add_machine(SPARE)

    kill_in_each_step(journey, f"orchestrator node add {SPARE} --role control-plane {stages.CGROUP_V1}")
    journey.state.control_plane_nodes.append(SPARE)

    assert tokens() == before


def remove_the_leader_despite_a_kill_in_each_step(journey):
    etcd.make_leader(journey, HOST)

    kill_in_each_step(journey, f"orchestrator node remove {HOST}")
    journey.state.control_plane_nodes.remove(HOST)

    stages.assert_removed(journey, HOST)


STAGES = (
    refuse_a_healthy_member_and_a_missing_certificate,
    undo_after_ctrl_c,
    replace_an_outdated_member_despite_a_kill_in_each_step,
    replace_a_member_that_somebody_removed,
    replace_a_member_that_was_broken_when_its_host_booted,
    replace_a_corrupt_member_whose_alarm_blocks_all_writes,
    replace_a_machine_by_hand,
    add_a_fourth_node_despite_a_kill_in_each_step,
    remove_the_leader_despite_a_kill_in_each_step,
)


def test_stage(travel, stage):
    travel(stage)

"""Restores of three members: failed, killed, undone, into a new directory, and without a dead node."""

import pytest

from lab.state import Shape
from tests.journeys import outcome, stages
from tests.journeys.interruptions import (
    RESUME,
    kill_in_each_step,
)
from tests.journeys.journey import Setup
from tests.lab.real import lab, until
from tests.lab.upgrading import join_again

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(3, 1))
BACKUP, RESTORE = "orchestrator etcd backup", "orchestrator etcd restore last"
CLEANUP = "To delete the old data:"
NEW_PATH = "/var/lib/etcd-from-backup"
# kubeadm writes the manifest from the cluster's own settings, into a dry-run directory.
KUBEADMS_DATA_DIR = r"""set -e
dir=$(mktemp -d); export KUBEADM_INIT_DRYRUN_DIR=$dir
kubectl --kubeconfig=/etc/kubernetes/admin.conf -n kube-system get configmap kubeadm-config \
  -o 'jsonpath={.data.ClusterConfiguration}' > "$dir/settings"
kubeadm init phase etcd local --config "$dir/settings" --dry-run > "$dir/said" 2>&1 || cat "$dir/said"
cat "$dir/etcd.yaml" | sed -n 's/.*--data-dir=//p'
rm -rf "$dir"
"""


def _manifests(journey):
    return [journey.ssh(host, "cat /etc/kubernetes/manifests/etcd.yaml") for host in journey.etcd_hosts]


def _kubeadms_data_dir(journey):
    return journey.ssh(journey.site.plane, KUBEADMS_DATA_DIR).strip()


def restore_despite_a_kill_in_each_step(journey):
    kubectl = journey.site.real.kubectl
    kubectl("create", "configmap", "deleted")
    journey.back_up(BACKUP)
    kubectl("delete", "configmap", "deleted")
    kubectl("create", "configmap", "later")

    with journey.restoring():
        screen = kill_in_each_step(journey, RESTORE)
    report = journey.read(RESUME)["restore"]
    journey.run(screen.command_after(CLEANUP))

    groups = [group for group in report["groups"] if (group["kind"], group["namespace"]) == ("ConfigMap", "default")]
    assert {group["fate"]: group["names"] for group in groups} == {"lost": ["later"], "back": ["deleted"]}
    assert [each["node"] for each in report["oldData"]] == journey.etcd_hosts
    assert stages.old_etcd_data(journey) == set()


def undo_a_restore_to_a_new_path(journey):
    before = _manifests(journey)
    journey.run(BACKUP)
    journey.site.real.kubectl("create", "configmap", "returns")

    with journey.discarding_writes():
        screen = journey.run(f"{RESTORE} --data-dir-mode new-path")
        assert _manifests(journey) == [text.replace("/var/lib/etcd\n", f"{NEW_PATH}\n") for text in before]
        assert _kubeadms_data_dir(journey) == NEW_PATH
        journey.run("orchestrator undo last")

    assert (_manifests(journey), _kubeadms_data_dir(journey)) == (before, "/var/lib/etcd")
    assert journey.site.real.read("configmap", "returns")
    journey.run(screen.command_after(CLEANUP), codes=(20,))


def restore_to_a_new_path_from_before_a_node_joined(journey):
    [worker], real = journey.site.workers, journey.site.real
    journey.expect_downtime()  # the stage deletes a node that runs applications
    journey.run(f"orchestrator drain {worker} --ignore-daemonsets")
    real.kubectl("delete", "node", worker)
    journey.back_up(BACKUP)
    journey.ssh(worker, "systemctl restart kubelet")
    real.until_ready(worker)

    screen = journey.restore(f"{RESTORE} --data-dir-mode new-path")
    [finding] = [each for each in journey.read(RESUME)["restore"]["findings"] if each["check"] == "NodeUnknown"]
    journey.ssh(worker, "systemctl restart kubelet")
    outcome.wait_for_hosts(journey)

    assert "systemctl restart kubelet" in finding["remedy"]
    assert NEW_PATH in journey.run(f"{RESTORE} --data-dir-mode new-path", codes=(20,)).text
    journey.run(screen.command_after(CLEANUP))
    assert not any(journey.ssh(host, "ls -d /var/lib/etcd 2>&- || true") for host in journey.etcd_hosts)


def restore_without_a_dead_node_that_returns(journey):
    dead = journey.site.planes[-1]
    journey.back_up(BACKUP)
    journey.expect_downtime()
    lab("power", dead, "off")
    journey.site.real.until_served()

    refused = journey.run(f"{RESTORE} --skip-node {dead}", codes=(20,))
    screen = journey.restore(f"{RESTORE} --skip-node {dead} --accept OneMemberLost")
    journey.site.real.kubectl("delete", "node", dead)
    lab("power", dead, "on")
    rejected = "grep -lR 'cluster ID mismatch' /var/log/pods/kube-system_etcd-*/ || true"
    until("the members to reject its old data", lambda: journey.ssh(dead, rejected))
    join_again(journey.site.access, dead, journey.site.plane)
    outcome.wait_for_hosts(journey)

    assert "--accept OneMemberLost" in refused.unwrapped
    assert f"delete node {dead}" in screen.unwrapped


STAGES = (
    stages.fail_a_restore_on_one_host,
    restore_despite_a_kill_in_each_step,
    undo_a_restore_to_a_new_path,
    restore_to_a_new_path_from_before_a_node_joined,
    restore_without_a_dead_node_that_returns,
)


def test_stage(travel, stage):
    travel(stage)

"""Three control plane nodes: a trial is rolled back, started again, and finished despite a fault on each node."""

from contextlib import contextmanager
from functools import partial

import pytest

from lab.state import Shape
from lab.upgrades.askers import ApiClient, EtcdWatch
from tests.journeys import outcome, stages, trials
from tests.journeys.interruptions import (
    RESUME,
    cut_the_network,
    cut_the_power,
    disturb,
    in_step,
    kill,
    kill_in_each_step,
    kubeadm_replaces,
)
from tests.journeys.journey import Setup
from tests.journeys.terminal import KILLED
from tests.lab.upgrading import NEW, OLD

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(3, 1))
TRIAL = "orchestrator upgrade apply --trial --no-try-data"
ETCD_MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"


@contextmanager
def _no_failed_request(journey):
    with ApiClient(journey.site.access, every_s=0.2, timeout_s=15.0) as client:
        yield
        answers = client.stop()
    assert answers.failures == (), str(answers)


def start_a_trial(journey):
    served = journey.site.real.kubectl("api-versions")
    journey.run("orchestrator resources export ./before --namespace kube-system")

    with _no_failed_request(journey):
        journey.run(TRIAL)

    assert stages.control_plane_versions(journey) == {NEW}
    assert journey.read("orchestrator status")["trial"]["emulated"] == "1.33"
    assert journey.site.real.kubectl("api-versions") == served


def roll_back_despite_a_kill_in_each_step(journey):
    with trials.keeping_new_objects(journey), _no_failed_request(journey):
        kill_in_each_step(journey, "orchestrator upgrade rollback")

    for host in journey.control_plane_nodes:
        stages.assert_packages(journey, host, OLD)
    journey.run("orchestrator resources diff ./before --live")


def start_again_despite_a_kill_in_each_step(journey):
    kill_in_each_step(journey, TRIAL)
    journey.ssh(journey.site.plane, "kubeadm upgrade node phase control-plane --etcd-upgrade=false")

    for host in journey.control_plane_nodes:
        assert len(journey.ssh(host, "grep -l emulated-version /etc/kubernetes/manifests/*").split()) == 3


def finish_despite_a_kill_a_power_cut_a_lost_member_and_a_network_cut(journey):
    remaining = set(journey.control_plane_nodes)

    def on_the_next_node(command, fault, code):
        host = in_step(journey, "kubeadm.upgrade", on=tuple(remaining))
        disturb(journey, command, kubeadm_replaces(journey, "kube-apiserver", on=remaining), fault, codes=(code,))
        remaining.remove(host())
        return host()

    with EtcdWatch(journey.site.access) as members:
        first = on_the_next_node("orchestrator upgrade finish", lambda _: journey.terminal.kill(), KILLED)
        second = on_the_next_node(RESUME, partial(cut_the_power, journey), 11)
        outcome.wait_for_hosts(journey)

        # After the drain, whose pods could not start on a node that has lost its API server.
        kill(journey, RESUME, in_step(journey, "node.drain", on=[second], kind="finished"))
        journey.ssh(first, f"mv {ETCD_MANIFEST} /root/; while pidof -q etcd; do sleep 0.2; done")
        refused = journey.run(RESUME, codes=(20,))
        assert journey.site.host(second)["kubelet"] == [f"v{OLD}"]
        journey.ssh(first, f"mv /root/etcd.yaml {ETCD_MANIFEST}; systemctl restart kubelet")
        outcome.wait_for_hosts(journey)

        on_the_next_node(RESUME, partial(cut_the_network, journey), 0)
        assert members.stop().without_quorum == ()

    assert "1 of 3" in refused.unwrapped
    stages.assert_version(journey, NEW)
    assert "resource.k8s.io/v1" in journey.site.real.kubectl("api-versions").split()
    assert journey.read("orchestrator status")["trial"] is None


STAGES = (
    start_a_trial,
    roll_back_despite_a_kill_in_each_step,
    start_again_despite_a_kill_in_each_step,
    finish_despite_a_kill_a_power_cut_a_lost_member_and_a_network_cut,
)


def test_stage(travel, stage):
    travel(stage)

"""Hosts with dnf, on their way to the newest Kubernetes version."""

import pytest

from lab import releasefiles, versions
from lab.state import Shape
from tests.journeys import stages, trials
from tests.journeys.interruptions import (
    RESUME,
    in_step,
    kill,
    kubeadm_replaces,
)
from tests.journeys.journey import Setup
from tests.lab.real import until

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
FROM, TO = "1.36.3", versions.NEWEST
SETUP = Setup(Shape(1, 1), version=FROM, offered=(FROM, TO), form={"packages": "dnf"})
APPLY = f"orchestrator upgrade apply --to {TO} {stages.CGROUP_V1}"
SPARE = "journey-spare"
REPOSITORY = "/etc/yum.repos.d/kubernetes.repo"
#: The node image has reset the times of its files. After a rollback, the newer packages may stay in the cache.
INSTALLED = rf"""
rpm -q --qf '%{{NAME}} %{{VERSION}}\n' kubeadm kubectl kubelet
sed -n 's#^\(baseurl\|gpgkey\)=.*/v\([0-9.]*\)/rpm.*#\1 \2#p; /^exclude=/p' {REPOSITORY}
/proc/$(pidof -s kubelet)/exe --version
dnf -q check; rpm --verify --nomtime kubeadm kubectl
find /var/cache/dnf -name "kube*-$(rpm -q --qf %{{VERSION}} kubelet)-*.rpm"
"""


def _assert_packages(journey, host, version):
    minor = version.rpartition(".")[0]
    assert journey.site.real.ssh(host, INSTALLED).splitlines() == [
        *(f"{name} {version}" for name in ("kubeadm", "kubectl", "kubelet")),
        *(f"{key} {minor}" for key in ("baseurl", "gpgkey")),
        "exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni",
        f"Kubernetes v{version}",
    ]


def undo_adding_a_worker(journey):
    journey.add_machine(SPARE)
    stages.add_a_worker_and_undo_that(journey, SPARE)
    stages.add_a_worker_and_undo_that(journey, SPARE, f"--files {releasefiles.directory([FROM])}")


def roll_a_trial_back_without_the_api(journey):
    plane = journey.site.plane
    journey.run(f"{APPLY} --trial")

    with trials.keeping_new_objects(journey):
        journey.ssh(plane, "sed -i s/--allow-privileged/--no-such-flag/ /etc/kubernetes/manifests/kube-api*")
        until("the API to be down", lambda: journey.site.real.attempt("get", "nodes").returncode)
        assert "upgrade rollback NODE" in journey.run("orchestrator upgrade rollback", codes=(12,)).unwrapped
        journey.run(f"orchestrator upgrade rollback {plane}", codes=(20,))
        journey.run(f"orchestrator upgrade rollback {plane} --old-settings")

    _assert_packages(journey, plane, FROM)


def roll_an_upgrade_back(journey):
    plane = journey.site.plane
    journey.back_up(f"{APPLY} {plane}")  # kubeadm copies etcd's data
    _assert_packages(journey, plane, TO)

    journey.restore(f"orchestrator upgrade rollback {plane}")

    stages.assert_version(journey, FROM)
    _assert_packages(journey, plane, FROM)


def upgrade_despite_two_kills(journey):
    kill(journey, APPLY, kubeadm_replaces(journey, "kube-apiserver"))
    kill(journey, RESUME, in_step(journey, "kubelet.upgrade", on=journey.state.workers))
    journey.run(RESUME)

    stages.assert_version(journey, TO)
    for node in journey.nodes:
        _assert_packages(journey, node, TO)


def update_everything_but_kubernetes_and_the_runtime(journey):
    [worker] = journey.state.workers
    boot_id = journey.site.real.boot_id(worker)

    journey.run(f"orchestrator os-upgrade {worker}")

    installed = journey.ssh(worker, "rpm -q --qf '%{VERSION}-%{RELEASE} ' kernel lab-security containerd.io")
    assert installed.split() == ["1.0-1.el9", "1.1-1.el9", "1.1-1.el9", "1.6.20-3.1.el9"]
    assert journey.site.real.boot_id(worker) != boot_id
    _assert_packages(journey, worker, TO)


def add_a_worker_and_remove_the_other(journey):
    [worker] = journey.state.workers

    journey.run(f"orchestrator node add {SPARE} --role worker {stages.CGROUP_V1}")
    journey.run(f"orchestrator node remove {worker}")
    journey.state.workers = [SPARE]

    _assert_packages(journey, SPARE, TO)
    assert journey.ssh(SPARE, "rpm -q --qf %{NAME} -f /usr/bin/containerd") == "containerd.io"
    stages.assert_removed(journey, worker)


STAGES = (
    undo_adding_a_worker,
    roll_a_trial_back_without_the_api,
    roll_an_upgrade_back,
    upgrade_despite_two_kills,
    update_everything_but_kubernetes_and_the_runtime,
    add_a_worker_and_remove_the_other,
    stages.take_an_encrypted_backup,
    stages.restore_the_backup,
)


def test_stage(travel, stage):
    travel(stage)

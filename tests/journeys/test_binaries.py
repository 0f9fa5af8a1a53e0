"""Hosts without packages, like kind's. The new binaries and images come from a node image, or from a directory."""

from contextlib import contextmanager

import pytest

from lab import cluster, nodeimage, releasefiles
from lab.state import Shape
from tests.journeys import stages
from tests.journeys.interruptions import (
    RESUME,
    in_step,
    kill,
    kubeadm_replaces,
)
from tests.journeys.journey import Setup
from tests.lab.upgrading import NEW, OLD

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 2), offered=(), form={"packages": "none"})
SPARE = "journey-spare"
BINARIES = ("kubeadm", "kubectl", "kubelet")
VERSIONS = r"""
kubeadm version -o short
kubectl version --client | sed -n 's/^Client Version: //p'
kubelet --version | cut -d' ' -f2
/proc/$(pidof -s kubelet)/exe --version | cut -d' ' -f2
"""


def _apply():
    return f"orchestrator upgrade apply --to {NEW} --files image:{cluster.daemon().load(nodeimage.plain(NEW))}"


def _assert_binaries(journey, host, version):
    assert set(journey.ssh(host, VERSIONS).split()) == {f"v{version}"}


@contextmanager
def _closed_registry(site):
    """kubeadm pulls images from a port of the node's loopback at which nothing listens."""

    def use(old, new):
        settings = site.real.kubectl("get", "-n", "kube-system", "configmap/kubeadm-config", "-o", "json")
        assert f"Repository: {old}" in settings
        site.real.kubectl("replace", "-f", "-", stdin=settings.replace(f"Repository: {old}", f"Repository: {new}"))

    use("registry.k8s.io", "127.0.0.1:5000")
    yield
    use("127.0.0.1:5000", "registry.k8s.io")


def refuse_without_files(journey):
    hint = journey.refused(f"orchestrator upgrade apply --to {NEW}").text.partition("hint: ")[2]

    assert "--files" in hint
    assert "image:" in hint


def check_the_data_with_the_image_from_the_files(journey):
    plan = journey.read(f"orchestrator upgrade plan --try-data --files {releasefiles.directory([NEW])}")

    assert [(each["version"], each["failure"], each["problems"]) for each in plan["triedData"]] == [(f"v{NEW}", "", [])]


def roll_a_trial_back_once_the_old_image_is_present(journey):
    plane, ctr, image = journey.site.plane, "ctr --namespace k8s.io images", f"registry.k8s.io/kube-apiserver:v{OLD}"
    journey.run(f"{_apply()} --trial")
    journey.ssh(plane, f"{ctr} tag {image} localhost/kept:1; {ctr} rm {image}")

    with _closed_registry(journey.site):
        journey.run("orchestrator upgrade rollback", codes=(11,))
    journey.ssh(plane, f"{ctr} tag localhost/kept:1 {image}")
    assert stages.control_plane_versions(journey) == {NEW}
    journey.run(RESUME)

    stages.assert_version(journey, OLD)
    _assert_binaries(journey, plane, OLD)


def roll_an_upgrade_back_without_files(journey):
    plane = journey.site.plane
    journey.back_up(f"{_apply()} {plane}")  # kubeadm copies etcd's data

    journey.restore(f"orchestrator upgrade rollback {plane}")

    stages.assert_version(journey, OLD)
    _assert_binaries(journey, plane, OLD)


def upgrade_two_nodes_despite_two_kills(journey):
    plane, worker = journey.site.plane, journey.state.workers[0]

    kill(journey, f"{_apply()} {plane} {worker}", kubeadm_replaces(journey, "kube-apiserver"))
    kill(journey, RESUME, in_step(journey, "kubelet.upgrade", on=[worker]))
    journey.run(RESUME)

    for host in (plane, worker):
        _assert_binaries(journey, host, NEW)
        kept = journey.ssh(host, "cd /usr/bin/.orchestrator; ls -d */*").split()
        assert kept == [f"v{version}/{name}" for version in (OLD, NEW) for name in BINARIES]


def replace_the_last_worker(journey):
    files = f"--files {releasefiles.directory([OLD, NEW])}"
    journey.add_machine(SPARE)
    stages.add_a_worker_and_undo_that(journey, SPARE, files)

    journey.run(f"orchestrator upgrade apply --to {NEW} {files} --strategy replace --machines {SPARE}")
    journey.state.workers[1] = SPARE

    stages.assert_version(journey, NEW)


STAGES = (
    refuse_without_files,
    check_the_data_with_the_image_from_the_files,
    roll_a_trial_back_once_the_old_image_is_present,
    roll_an_upgrade_back_without_files,
    upgrade_two_nodes_despite_two_kills,
    replace_the_last_worker,
)


def test_stage(travel, stage):
    travel(stage)

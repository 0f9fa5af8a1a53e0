"""A neglected cluster catches up from 1.24 in one run, and its applications do not fail a single request."""

import os
import re
from contextlib import ExitStack

import pytest

from lab import aptsite, debs, network, versions
from lab.state import Shape
from lab.upgrades.askers import ServiceClient
from tests.journeys import neglected, stages
from tests.journeys.interruptions import kill, kubeadm_replaces
from tests.journeys.journey import Setup

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
#: The last minor version: 28 or later, because the run is killed on the way there.
TO = int(os.environ.get("CATCH_UP_TO", "34"))
VERSIONS = tuple(v for v in versions.KUBERNETES if not versions.before(v, 24) and versions.before(v, TO + 1))
#: Before 1.28, kubeadm allows a kubelet to be one minor version behind. From then on, it allows three.
WORKER_MINORS = tuple(f"1.{minor}" for minor in (25, 26, *range(27, TO, 3), TO))
SETUP = Setup(Shape(1, 1), customized=True, version=VERSIONS[0], offered=VERSIONS)
FLAGS = f"--to 1.{TO} --keep-edits --repository http://{network.GATEWAY}:{aptsite.PORT}"


def neglect_the_cluster(journey):
    site = journey.site
    site.remove_control_plane_taints()  # the applications run there while the worker is drained

    neglected.neglect(site)

    assert neglected.leftovers(site, site.workers[0]) == neglected.TRAITS
    assert neglected.leftovers(site, site.plane) == neglected.TRAITS - {neglected.DOCKERSHIM}


def plan_the_whole_way(journey):
    untrusted = journey.refused(f"orchestrator upgrade plan {FLAGS}")
    hops = journey.read(f"orchestrator upgrade plan {FLAGS} --trust-key {neglected.new_key()}")["hops"]

    assert f"--trust-key {neglected.new_key()}" in untrusted.text
    assert [hop["to"] for hop in hops] == [f"v{version}" for version in VERSIONS[1:]]
    assert [debs.minor(hop["to"]) for hop in hops if hop["workers"]] == [f"v{minor}" for minor in WORKER_MINORS]


def catch_up_despite_a_kill(journey):
    site, [worker] = journey.site, journey.site.workers
    replaces_the_api_server = kubeadm_replaces(journey, "kube-apiserver")

    def worker_drains():
        return sum(cordon.node == worker for cordon in journey.cordons)

    def on_the_way_to_1_28():
        return worker_drains() > WORKER_MINORS.index("1.27") and replaces_the_api_server()

    with ExitStack() as stack:
        clients = [stack.enter_context(ServiceClient(site.access, app)) for app in journey.state.applications]
        kill(journey, f"orchestrator upgrade apply {FLAGS} --trust-key {neglected.new_key()}", on_the_way_to_1_28)
        killed = journey.run("orchestrator runs follow last", codes=(130,))
        journey.run(re.findall(r"orchestrator resume \S+", killed.text)[-1])
        all_answers = [client.stop() for client in clients]

    for answers in all_answers:
        assert answers.failures == (), str(answers)
    assert worker_drains() == site.installs(worker, "kubelet") == len(WORKER_MINORS)
    assert site.installs(site.plane, "kubelet") == len(VERSIONS[1:])


def find_nothing_left_to_do(journey):
    stages.assert_version(journey, VERSIONS[-1])
    for node in journey.nodes:
        stages.assert_packages(journey, node, VERSIONS[-1])
        assert neglected.leftovers(journey.site, node) == set()
    assert "Nothing to do" in journey.run(f"orchestrator upgrade apply --to 1.{TO}").text
    journey.run("orchestrator status --check")


STAGES = (neglect_the_cluster, plan_the_whole_way, catch_up_despite_a_kill, find_nothing_left_to_do)


def test_stage(travel, stage):
    travel(stage)

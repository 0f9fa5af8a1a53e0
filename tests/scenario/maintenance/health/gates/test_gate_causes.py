"""A gate that waits quotes the log of a static pod that crashes."""

from orchestrator.cluster.facts.pod_logs import CRASHES
from tests.fakes.site_world import SiteWorld
from tests.fakes.stage import Stage


def test_gate_quotes_the_component_that_exited(tmp_path):
    world = SiteWorld(tmp_path / "world")
    gate = Stage(world, "cluster.gate", "cp-1", more="upgraded", history={"0/cp-1/etcd.snapshot": {}})
    gate.change(checks=["components"], api_stable_s=0.0, version="1.36.3")
    machine = world.machine("cp-1")
    del machine.components["kube-scheduler"]
    machine.answers[CRASHES] = lambda: "@@crashed kube-scheduler\n Error: unknown flag: --colour\n"

    assert "kube-scheduler exited: Error: unknown flag: --colour" in gate.decide().why

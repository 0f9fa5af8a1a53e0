"""The order of renewals and replacements."""

from dataclasses import replace

import pytest

from orchestrator.commands.certificates.cluster_steps import AwaitHeartbeats, RestartPods
from orchestrator.commands.certificates.facts import CaKind, Phase
from orchestrator.commands.certificates.plan import NodeRollout, phases_left, renew, replace_cas
from orchestrator.commands.certificates.steps import FinishReplacement, Renewal, RestartComponents, UpdateKubeconfig

SERVERS = {"cp-2": "b:6443", "cp-1": "a:6443"}
OWN = UpdateKubeconfig.Params(files=("config",), context="prod", fingerprint="f")
ROLLOUT = NodeRollout("plan", "cp-1", SERVERS, tuple(f"n{n}" for n in range(25)), "cp-1", kubeconfig=OWN)
PODS = RestartPods.Params(restart=True)
ALL = dict.fromkeys((*SERVERS, *ROLLOUT.workers), (Renewal("a.crt", "f", "ca.crt"),))


def restarts(plan):
    waves = ([lane.node for lane in w.lanes if lane.steps[-1].action == "certificates.restart"] for w in plan.waves)
    return [wave for wave in waves if wave]


def actions(plan):
    return " ".join(step.action.removeprefix("certificates.") for step in plan.steps())


def test_control_plane_nodes_restart_one_after_another_and_then_the_workers_in_ten_waves():
    plan = renew(ROLLOUT, ALL)

    assert restarts(plan)[:3] == [["cp-2"], ["cp-1"], ["n0", "n10", "n20"]]
    assert len(restarts(plan)) == 12
    assert next(plan.steps_of(RestartComponents.Params)).params.peers == (("cp-1", "a:6443"),)


def test_a_renewal_leaves_the_leader_of_etcd_running():
    plan = renew(replace(ROLLOUT, leader="cp-1"), ALL)

    assert [step.node for step in plan.steps_of(RestartComponents.Params) if step.params.keep_etcd_running] == ["cp-1"]


def test_the_leader_of_etcd_changes_twice_in_a_replacement():
    rollout = replace(ROLLOUT, control_planes={"a": "a:1", "b": "b:1", "c": "c:1"}, workers=(), leader="c")

    plan = replace_cas(rollout, tuple(CaKind), tuple(Phase), PODS, create=True)

    stopped = [step.node for step in plan.steps_of(RestartComponents.Params) if not step.params.keep_etcd_running]
    assert stopped == ["a", "b", "c", "b", "c", "a"]


def test_without_an_api_nobody_waits_for_a_peer():
    plan = renew(replace(ROLLOUT, api_is_down=True), ALL)

    assert restarts(plan) == [list(SERVERS), list(ROLLOUT.workers)]
    assert not any(step.params.peers for step in plan.steps_of(RestartComponents.Params))


def test_a_renewal_of_workers_leaves_the_kubeconfig_alone_and_waits_for_those_that_can_be_ready():
    plan = renew(replace(ROLLOUT, unready=frozenset({"n1"})), {"n0": ALL["n0"], "n1": ALL["n1"], "n2": ()})

    [gate] = plan.steps_of(AwaitHeartbeats.Params)
    assert actions(plan) == "write restart write restart gate host.tidy host.tidy"
    assert (gate.params.nodes, gate.params.leaders) == (("n0",), False)
    assert renew(ROLLOUT, {}).waves == ()


@pytest.mark.parametrize(
    ("began", "api_is_down", "keep_old", "left"),
    [
        ((), False, False, "trust switch pods drop"),
        ((), False, True, "trust switch"),
        (("trust", "switch"), False, False, "switch pods drop"),
        (("trust", "switch", "pods"), False, True, ""),
        (("drop",), False, False, "drop pods"),
        ((), True, False, "drop pods"),
    ],
)
def test_a_replacement_continues_with_the_phase_that_began_last(began, api_is_down, keep_old, left):
    assert " ".join(phases_left(began, api_is_down=api_is_down, keep_old=keep_old)) == left


def test_the_operator_keeps_the_old_certificate_until_the_new_ca_is_trusted():
    plan = replace_cas(ROLLOUT, tuple(CaKind), tuple(Phase), PODS, create=True)

    assert [step.params.fingerprint for step in plan.steps_of(UpdateKubeconfig.Params)] == ["", "f", "f"]
    assert "publish begin begin tokens pods begin" in actions(plan)
    assert [step.node for step in plan.steps_of(FinishReplacement.Params)] == ["cp-2", "cp-1"]


def test_the_stage_stays_while_nodes_may_be_unknown():
    plan = replace_cas(ROLLOUT, tuple(CaKind), [Phase.DROP], PODS, create=True)

    assert actions(plan).replace(" host.tidy", "").endswith("gate publish")


def test_a_new_etcd_ca_affects_neither_workers_nor_pods():
    rollout = replace(ROLLOUT, control_planes={"cp-1": "a:6443"})

    plan = replace_cas(rollout, [CaKind.ETCD], [Phase.SWITCH, Phase.PODS], PODS, create=False)

    assert actions(plan) == "begin write restart gate publish begin host.tidy"

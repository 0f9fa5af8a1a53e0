"""The verdict of each kind of workload in a drain, a reboot, a removal and a replacement."""

import json

import pytest

from orchestrator.maintenance.drain.forecast import plan
from orchestrator.maintenance.drain.forecast.facts import NodeStage, Verdict
from tests.fakes import manifests as m
from tests.fakes.forecasts import assert_impact, by_name, drain, reboot, remove, through
from tests.fakes.manifests import HOSTNAME, ZONE, among, budget, deployment, job, node, stateful_set

NODES = [node("n1", zone="a"), node("n2", zone="b"), m.control_plane("cp")]
OPERATOR = m.owned_by("Cluster", "main", "postgresql.cnpg.io/v1")
DISRUPTED = {"onPodConditions": [{"type": "DisruptionTarget"}]}


# ---- moves, and down in the meantime --------------------------------------------------------------------------------


def test_the_only_pod_of_a_deployment_moves_unnoticed_even_with_a_pdb_that_allows_nothing():
    found = drain(NODES, deployment("web", "n1"), budget("web", 1, of=1))["web"]

    assert_impact(found, Verdict.RESCHEDULED, "no downtime")
    assert (found.worst_impact.gap_s, found.blocks_command) == (0, False)


@pytest.mark.parametrize(
    ("objects", "flags"),
    [
        (deployment("web", "n1", strategy="Recreate"), {}),
        (deployment("web", "n1"), {"move_first": "never"}),
        (deployment("web", "n1"), {"move_first_of": ("shop/web=never",)}),
        (deployment("web", "n1"), {"pod_selector": "app=web"}),
        ([*deployment("web", "n1", claim="data"), m.volume("data")], {}),
        ([*deployment("web", "n1"), m.service("web", **{"pod-template-hash": "5d9c"})], {}),
        (stateful_set("web", "n1"), {}),
    ],
)
def test_an_only_pod_that_cannot_move_first_is_down_for_as_long_as_it_took_to_start(objects, flags):
    found = drain(NODES, objects, **flags)["web"]

    assert_impact(found, Verdict.DOWNTIME, "only pod", "4s")
    assert (found.worst_impact.gap_s, found.blocks_command) == (4, False)


def test_a_volume_that_several_nodes_mount_lets_a_pod_move_first():
    shared = m.volume("data", accessModes=["ReadWriteMany"])

    found = drain(NODES, deployment("web", "n1", "n1", claim="data"), shared)["web"]

    assert found.worst_impact.gap_s == 0


def test_a_pod_that_got_ready_long_after_its_creation_reports_no_time():
    [controller, restarted] = stateful_set("db", "n1")
    restarted["status"]["conditions"][0]["lastTransitionTime"] = m.at(60)

    found = drain(NODES, controller, restarted)["db"]

    assert (found.worst_impact.verdict, found.worst_impact.gap_s) == (Verdict.DOWNTIME, None)


def test_a_pod_that_got_ready_in_the_second_of_its_creation_is_missed_anyway():
    [controller, quick] = stateful_set("db", "n1")
    quick["status"]["conditions"][0]["lastTransitionTime"] = quick["metadata"]["creationTimestamp"]

    found = drain(NODES, controller, quick)["db"]

    assert found.worst_impact.gap_s == 1


def test_the_gap_of_a_job_includes_its_back_off():
    found = drain(NODES, m.job("import", "n1"))["import"]

    assert found.worst_impact.gap_s == 10 + 4


def test_pods_go_in_rounds_of_their_pdb():
    found = drain(NODES, stateful_set("db", *["n1"] * 5, "n2"), budget("db", 4, of=6))["db"]

    assert_impact(found, Verdict.RESCHEDULED, "4s", "3 rounds")
    assert (found.worst_impact.eviction_rounds, len(found.impacts)) == (3, 5)


@pytest.mark.parametrize(
    ("budgets", "flags", "verdict"),
    [
        ([], {}, Verdict.RESCHEDULED),
        ([], {"replacement_timeout_s": 0.0}, Verdict.DOWNTIME),
        ([budget("db", 1, of=2)], {"replacement_timeout_s": 0.0}, Verdict.RESCHEDULED),
        ([budget("db", 0, of=2)], {}, Verdict.DOWNTIME),
        ([budget("db", 2, of=2)], {"disable_eviction": True}, Verdict.DOWNTIME),
    ],
)
def test_a_workload_that_is_all_on_the_node_is_down_if_nothing_holds_some_pods_back(budgets, flags, verdict):
    assert drain(NODES, stateful_set("db", "n1", "n1"), budgets, **flags)["db"].worst_impact.verdict is verdict


def test_a_database_with_a_local_volume_has_downtime_and_stops_nothing():
    volumes = [m.local_volume("db-0", "n1"), m.local_volume("db-1", "n2")]

    found = drain(NODES, stateful_set("db", "n1", "n2", claims=True), volumes, budget("db", 1, of=2))["db"]

    assert_impact(found, Verdict.DOWNTIME, "volume", "n1", "other pods")
    assert not found.blocks_command


def test_a_pod_that_an_operator_keeps_on_its_node_has_downtime():
    owner = m.owned_by("CephCluster", "rook", "ceph.rook.io/v1")
    disks = [deployment(f"osd-{n}", n, owner=owner, nodeSelector={HOSTNAME: n}) for n in ("n1", "n2")]

    found = drain(NODES, *disks)

    assert_impact(found["osd-n1"], Verdict.DOWNTIME, "CephCluster rook", "n1")


def test_the_drain_of_the_only_worker_is_not_stopped():
    found = drain(node("n1"), m.control_plane("cp"), deployment("web", "n1", "n1"))["web"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.DOWNTIME, False)
    assert found.worst_impact.pending
    assert "until n1" in found.worst_impact.why


def test_a_pod_that_fits_only_on_its_node_is_blocked_in_a_drain_and_has_downtime_in_a_reboot():
    objects = [*NODES, *deployment("web", "n1", nodeSelector={HOSTNAME: "n1"})]

    assert (drain(objects)["web"].worst_impact.verdict, reboot(objects)["web"].worst_impact.verdict) == (
        Verdict.BLOCKED,
        Verdict.DOWNTIME,
    )


def test_a_node_that_was_cordoned_before_its_reboot_takes_no_pod_afterwards():
    nodes = [node("n1", unschedulable=True), node("n2")]

    assert (
        reboot(nodes, deployment("web", "n1", nodeSelector={HOSTNAME: "n1"}))["web"].worst_impact.verdict
        is Verdict.BLOCKED
    )


def test_nobody_misses_a_pod_that_is_not_ready():
    found = drain(NODES, stateful_set("db", "n1", ready=False))["db"]

    assert_impact(found, Verdict.RESCHEDULED, "not Ready")


def test_a_pod_that_an_earlier_drain_began_to_move_is_not_lost():
    record = {"replicaSet": "web-5d9c", "labels": {"pod-template-hash": "5d9c"}, "serving": 1, "run": "r", "at": 0}
    left = m.pod("web-old", "n1", labels={"app": "web"}, annotations={"kube-orchestrator.io/move": json.dumps(record)})

    assert drain(NODES, deployment("web", "n2"), left)["web"].worst_impact.verdict is Verdict.RESCHEDULED


def test_only_the_selected_pods_are_forecast():
    assert [*drain(NODES, stateful_set("db", "n1"), deployment("web", "n1"), pod_selector="app in (db)")] == ["db"]


# ---- PDBs --------------------------------------------------------------------------------------------------------


def test_a_pdb_that_requires_all_pods_blocks_with_a_hint():
    found = drain(NODES, stateful_set("db", "n1", "n2"), budget("db", 2, of=2))["db"]

    assert (found.worst_impact.verdict, found.flags) == (Verdict.BLOCKED, ("--despite shop/db",))
    assert_impact(found, Verdict.BLOCKED, "PDB db (minAvailable: 2)", "2 of 2")
    assert "replica" in found.worst_impact.remedy


@pytest.mark.parametrize(
    ("despite", "stops"), [(("never",), False), (("shop/db",), False), (("lost", "shop/web"), True), ((), True)]
)
def test_a_verdict_or_a_workload_can_be_accepted(despite, stops):
    found = drain(NODES, stateful_set("db", "n1"), budget("db", 1, of=1), accepted_risks=despite)["db"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.BLOCKED, stops)


def test_a_pdb_that_waits_for_a_pod_that_fits_nowhere_is_blocked_even_in_a_reboot():
    web = deployment("web", "n1", "n1", "n2", "n2", topologySpreadConstraints=m.spread("web"))

    found = reboot(NODES[:2], web, budget("web", 3, of=4), move_first="never")["web"]

    assert_impact(found, Verdict.BLOCKED, "PDB web (minAvailable: 3)", "topology spread")
    assert "nodeTaintsPolicy: Honor" in found.worst_impact.remedy


def test_the_second_of_two_nodes_with_local_volumes_is_blocked_in_a_drain_and_fine_in_a_reboot():
    volumes = [m.local_volume("db-0", "n1"), m.local_volume("db-1", "n2")]
    objects = [*NODES, node("n3"), *stateful_set("db", "n1", "n2", claims=True), *volumes, budget("db", 1, of=2)]

    drained, rebooted = drain(objects, nodes=("n1", "n2"))["db"], reboot(objects, nodes=("n1", "n2"))["db"]

    assert [impact.verdict for impact in drained.impacts] == [Verdict.DOWNTIME, Verdict.BLOCKED]
    assert [impact.verdict for impact in rebooted.impacts] == [Verdict.DOWNTIME, Verdict.DOWNTIME]


def test_a_pdb_that_waits_for_a_pod_of_another_scheduler_is_unknown():
    db = stateful_set("db", "n1", "n1", cpu="5", schedulerName="volcano")

    assert {f.verdict for f in drain(NODES, db, budget("db", 1, of=2))["db"].impacts} == {Verdict.UNKNOWN}


def test_a_pdb_waits_for_the_pods_that_are_not_ready():
    [controller, here, there] = stateful_set("db", "n1", "n2")
    there |= {"status": m.pod("db-1", "n2", ready=False)["status"]}

    found = drain(NODES, controller, here, there, budget("db", 1, of=2, healthy=1))["db"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.DELAYED, False)
    assert "db-1 (CrashLoopBackOff)" in found.worst_impact.why


@pytest.mark.parametrize(
    ("rule", "phase", "verdict"),
    [
        (budget("db", 1, of=2, healthy=0), "Running", Verdict.DELAYED),
        (budget("db", 1, of=2, healthy=0), "Pending", Verdict.RESCHEDULED),
        (budget("db", 1, of=2, healthy=1), "Running", Verdict.RESCHEDULED),
        (budget("db", 1, of=2, healthy=0, unhealthyPodEvictionPolicy="AlwaysAllow"), "Running", Verdict.RESCHEDULED),
    ],
)
def test_a_pod_that_is_not_ready_goes_as_the_eviction_api_lets_it(rule, phase, verdict):
    found = drain(NODES, stateful_set("db", "n1", "n2", ready=False, phase=phase), rule)["db"]

    assert found.worst_impact.verdict is verdict
    assert ("AlwaysAllow" in found.worst_impact.remedy) == (verdict is Verdict.DELAYED)


@pytest.mark.parametrize(
    "objects",
    [
        [*stateful_set("db", "n1"), budget("db", 1, of=1, owner=OPERATOR)],
        [*stateful_set("db", "n1", owner=OPERATOR), budget("db", 1, of=1)],
        [m.pod("db-1", "n1", owner=OPERATOR, labels={"app": "db"}), budget("db", 1, of=1)],
    ],
)
def test_a_closed_pdb_of_an_operator_waits_because_the_operator_opens_it_after_the_cordon(objects):
    [found] = drain(NODES, objects).values()

    assert_impact(found, Verdict.DELAYED, "PDB db", "operator", "Cluster main")


@pytest.mark.parametrize(("asks", "verdict"), [(True, Verdict.DELAYED), (False, Verdict.BLOCKED)])
def test_responders_that_are_asked_may_move_a_pod_past_its_closed_pdb(asks, verdict):
    db = stateful_set("db", "n1", evictionResponders=[{"name": "example.com/switchover"}])

    found = drain(NODES, db, budget("db", 1, of=1), eviction_requests=asks)["db"]

    assert found.worst_impact.verdict is verdict
    assert ("example.com/switchover" in found.worst_impact.why) is asks


def test_a_pdb_whose_pods_are_not_all_created_waits_for_them():
    found = drain(NODES, deployment("web", "n1", strategy="Recreate", wanted=3), budget("web", 1, of=1))["web"]

    assert_impact(found, Verdict.DELAYED, "PDB web", "2 missing pods")


def test_a_pdb_that_is_not_counted_yet_waits_for_its_controller():
    found = drain(NODES, deployment("web", "n1"), budget("web", 0, of=0, observed=False))["web"]

    assert_impact(found, Verdict.DELAYED, "PDB web", "status")


def test_a_pdb_over_pods_without_a_controller_lets_only_some_go():
    pods = [m.pod(f"p{i}", "n1", labels={"app": "p"}) for i in range(2)]

    found = drain(NODES, pods, budget("p", 1, of=2), force=True)

    assert all(each.blocks_command for each in found.values())


def test_two_pdbs_block_whatever_the_flags():
    budgets = [budget("db", 1, of=2), budget("more", 1, of=2, app="db", selector=among("app", "db"))]

    found = drain(NODES, stateful_set("db", "n1", "n2"), budgets, accepted_risks=("never",))["db"]

    assert (found.worst_impact.verdict, found.flags) == (Verdict.BLOCKED, ())
    assert found.refusals


def test_a_pdb_of_another_namespace_or_without_a_selector_keeps_nothing():
    budgets = [budget("web", 1, of=1), budget("none", 1, of=1, selector=None)]

    found = drain(NODES, deployment("web", "n1", strategy="Recreate", namespace="other"), budgets)["web"]

    assert found.worst_impact.verdict is Verdict.DOWNTIME


def test_a_pod_that_has_to_move_first_and_fits_nowhere_is_blocked_even_in_a_reboot():
    found = reboot(NODES, deployment("web", "n1", cpu="5"), move_first="always")["web"]

    assert_impact(found, Verdict.BLOCKED, "--move-first always", "cpu")


def test_pods_do_not_move_first_if_deployments_cannot_be_read():
    objects = [*NODES, *deployment("web", "n1"), budget("web", 1, of=1)]

    forecast = through(plan.drain_stages([["n1"]]), objects, unread=("deployments", "workloads"))

    assert "its Deployment could not be read" in by_name(forecast)["web"].worst_impact.why
    assert len(forecast.notes) == 1
    assert "Jobs" in forecast.notes[0]
    assert "Deployments" in forecast.notes[0]


# ---- webhooks -------------------------------------------------------------------------------------------------------

HOOK = deployment("hook", "n1", strategy="Recreate")
NOT_OWN = {"namespaceSelector": among("kubernetes.io/metadata.name", "shop", operator="NotIn")}


def test_the_only_pod_of_a_webhook_that_admits_its_own_pods_is_blocked():
    found = reboot(NODES, HOOK, m.webhook("hook"))["hook"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.BLOCKED, True)
    assert "hook.example.com" in found.worst_impact.why


@pytest.mark.parametrize("hook", [NOT_OWN, {"objectSelector": among("app", "hook", operator="NotIn")}])
def test_a_webhook_that_spares_its_own_pods_has_downtime_that_also_stops_pod_creation(hook):
    found = drain(NODES, HOOK, m.webhook("hook", **hook))["hook"]

    assert found.worst_impact.verdict is Verdict.DOWNTIME
    assert "hook.example.com" in found.worst_impact.why


@pytest.mark.parametrize(
    ("hook", "unread"),
    [({"matchConditions": [{"name": "x"}]}, ()), ({"namespaceSelector": among("policy", "on")}, ("namespaces",))],
)
def test_a_webhook_whose_reach_is_not_known_is_unknown(hook, unread):
    assert drain(NODES, HOOK, m.webhook("hook", **hook), unread=unread)["hook"].worst_impact.verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(
    "objects",
    [
        [*HOOK, *m.webhook("hook", failurePolicy="Ignore")],
        [*HOOK, *m.webhook("hook", rules=[{"operations": ["CREATE"], "apiGroups": [""], "resources": ["secrets"]}])],
        [*HOOK, *m.webhook("hook", clientConfig={"url": "https://policy.example.com"})],
        [*HOOK, m.webhook("hook")[0]],
        [*HOOK, *m.webhook("hook"), *stateful_set("second", "n2", labels={"app": "hook"})],
        [*deployment("hook", "n1"), *m.webhook("hook")],
        [*deployment("hook", "n1", "n2", strategy="Recreate"), *m.webhook("hook")],
    ],
)
def test_a_webhook_that_is_not_needed_or_keeps_answering_is_not_mentioned(objects):
    found = drain(NODES, objects)["hook"]

    assert "webhook" not in found.worst_impact.why


# ---- lost -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("force", "flags"), [(False, ("--force",)), (True, ())])
def test_a_pod_without_a_controller_is_lost_and_needs_kubectls_flag_alone(force, flags):
    found = drain(NODES, m.pod("shell", "n1"), force=force)["shell"]

    assert_impact(found, Verdict.DATA_LOSS, "no controller")
    assert found.flags == flags


def test_empty_dirs_need_kubectls_flag():
    found = drain(NODES, deployment("web", "n1", volumes=[{"emptyDir": {}}]))["web"]

    assert (found.worst_impact.verdict, found.flags) == (Verdict.RESCHEDULED, ("--delete-emptydir-data",))


@pytest.mark.parametrize(
    ("objects", "flags", "rule"),
    [
        (job("import", "n1", backoffLimit=0), {}, "backoffLimit: 0"),
        (job("import", "n1", backoffLimit=3, failed=3), {}, "backoffLimit: 3"),
        (job("import", "n1", "n1", backoffLimit=1), {}, "backoffLimit: 1"),
        (job("import", "n1", backoffLimit=2**31 - 1, backoffLimitPerIndex=0), {}, "backoffLimitPerIndex: 0"),
        (
            job("import", "n1", podFailurePolicy={"rules": [{"action": "FailJob", **DISRUPTED}]}),
            {},
            "podFailurePolicy: FailJob",
        ),
        (
            job("import", "n1", backoffLimit=0, podFailurePolicy={"rules": [{"action": "Ignore", **DISRUPTED}]}),
            {"disable_eviction": True},
            "backoffLimit: 0",
        ),
    ],
)
def test_a_job_that_may_not_fail_is_lost_and_force_does_not_accept_that(objects, flags, rule):
    found = drain(NODES, objects, force=True, **flags)["import"]

    assert_impact(found, Verdict.DATA_LOSS, "3h", rule)
    assert found.blocks_command
    assert "--wait-for-jobs" in found.worst_impact.remedy


@pytest.mark.parametrize(
    "objects",
    [
        job("import", "n1"),
        job("import", "n1", "n2", backoffLimit=1),
        job("import", "n1", backoffLimit=0, podFailurePolicy={"rules": [{"action": "Ignore", **DISRUPTED}]}),
        job("import", "n1")[1:],
    ],
)
def test_another_job_starts_again(objects):
    found = drain(NODES, objects)["import"]

    assert_impact(found, Verdict.RESCHEDULED, "Job", "3h")


def test_a_job_that_is_waited_for_is_not_lost():
    found = drain(NODES, job("import", "n1", backoffLimit=0), wait_for_jobs_s=7200.0)["import"]

    assert_impact(found, Verdict.DELAYED, "2h", "3h")


def test_a_job_that_is_waited_for_needs_no_flag_for_its_empty_dir():
    [controller, pod] = job("import", "n1")
    pod["spec"]["volumes"] = [{"emptyDir": {}}]

    assert drain(NODES, controller, pod, wait_for_jobs_s=60.0)["import"].flags == ()


def test_a_job_that_cannot_be_read_is_unknown():
    assert drain(NODES, job("import", "n1"), unread=("workloads",))["import"].worst_impact.verdict is Verdict.UNKNOWN


def test_a_job_that_may_be_evicted_once_more_is_unknown_where_it_may_be_hit_twice():
    found = reboot(NODES, node("n3"), job("import", "n1", backoffLimit=1), nodes=("n1", "n2"))["import"]

    assert_impact(found, Verdict.UNKNOWN, "drained later")


@pytest.mark.parametrize(
    "volume",
    [
        m.local_volume("db-0", "n1"),
        m.volume("db-0", among("topology.topolvm.io/node", "n1"), among(HOSTNAME, "n1")),
        m.volume("db-0", hostPath={"path": "/data"}),
    ],
)
def test_data_on_the_disk_of_a_node_that_is_removed_are_lost(volume):
    found = remove(NODES, stateful_set("db", "n1", claims=True), volume)["db"]

    assert_impact(found, Verdict.DATA_LOSS, "PVC db-0", "n1")
    assert (len(found.impacts), found.blocks_command) == (1, True)


def test_unused_local_volumes_are_lost_with_a_removed_node():
    found = remove(NODES, m.local_volume("archive", "n1"), deployment("web", "n2"))["archive"]

    assert (found.identity.kind, found.worst_impact.verdict) == ("PersistentVolumeClaim", Verdict.DATA_LOSS)


@pytest.mark.parametrize(
    "volume",
    [
        m.local_volume("data", "n2"),
        m.local_volume("data", "n1", phase="Released"),
        m.volume("data", among(ZONE, "a")),
        m.volume("data", among(HOSTNAME, "n1", "n2")),
    ],
)
def test_other_volumes_are_not_lost_with_the_node(volume):
    assert remove(NODES, volume, deployment("web", "n2")) == {}


# ---- stays ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("objects", "why"),
    [
        (m.daemon_set("logs", "n1", "n2"), "DaemonSet"),
        ([m.pod("etcd", "n1", annotations={"kubernetes.io/config.mirror": "1"})], "static pod"),
        (
            deployment("op", "n1", tolerations=[{"operator": "Exists"}]),
            "tolerates",
        ),
        (
            deployment("op", "n1", template={"nodeName": "n1"}),
            "nodeName",
        ),
    ],
)
def test_what_stays_or_comes_back_stops_nothing(objects, why):
    [found] = drain(NODES, objects).values()

    assert_impact(found, Verdict.STAYS, why)
    assert found.flags == ()


# ---- new nodes in place of old ones ---------------------------------------------------------------------------------

REPLACED = [NodeStage(replaced=("n1",), cordoned=("n1",), drained=("n1",), removed=("n1",))]


@pytest.mark.parametrize(
    ("own", "verdict"),
    [
        ({"cpu": "3", "nodeSelector": {ZONE: "a"}}, Verdict.RESCHEDULED),
        ({"cpu": "3500m", "nodeSelector": {ZONE: "a"}}, Verdict.BLOCKED),
        ({"nodeSelector": {HOSTNAME: "n1"}}, Verdict.BLOCKED),
    ],
)
def test_a_new_node_is_like_the_old_one_with_its_daemons_but_has_another_name(own, verdict):
    objects = [*NODES, *deployment("web", "n1", **own), *m.daemon_set("logs", "n1", cpu="1")]

    assert by_name(through(REPLACED, objects))["web"].worst_impact.verdict is verdict


def test_a_node_can_run_no_pods_before_it_joins():
    stages = [NodeStage(cordoned=("n2",), drained=("n2",)), *REPLACED]

    found = by_name(through(stages, node("n1", room={"cpu": "1"}), node("n2"), deployment("web", "n2", cpu="2")))["web"]

    assert found.worst_impact.why.endswith("cpu (1 node), cordoned (1 node)")


def test_only_moving_and_staying_are_harmless():
    harmless = {verdict for verdict in Verdict if not verdict.is_worse_than(Verdict.RESCHEDULED)}

    assert harmless == {Verdict.RESCHEDULED, Verdict.STAYS}


def test_pdb_that_needs_all_pods_blocks_even_if_some_are_missing():
    strict = budget("web", 3, of=3, healthy=1, minAvailable="100%")

    found = drain(NODES, deployment("web", "n1", strategy="Recreate", wanted=3), strict)["web"]

    assert_impact(found, Verdict.BLOCKED, "PDB web")

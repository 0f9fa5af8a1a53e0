"""Rolls wait for storage, alerts and the user's commands."""

from contextlib import suppress

import pytest

from orchestrator.errors import GoalNotReached
from orchestrator.kube.discovery import ResourceType
from tests.fakes.crash import Crash
from tests.fakes.site_world import At

WORKERS = ("node-1", "node-2", "node-3")
REBOOT = ("reboot", *WORKERS)
REBUILD_S = 900.0


def kind(group, name):
    return ResourceType(group, "v1", name, name.title(), namespaced=True, verbs=frozenset({"list"}))


class Replicas:
    """A replica on each worker. It is lost with the cordon, and rebuilt some time after the uncordon."""

    def __init__(self, site):
        self._site, self._in_sync_at, self.fewest = site, {}, len(WORKERS)
        self.report, self.warnings = {}, {}
        self._count()
        self._check_ceph()

    def _count(self):
        now = self._site.wall()
        self._in_sync_at |= {name: now + REBUILD_S for name, node in self._site.nodes.items() if node.unschedulable}
        self.copies = len(WORKERS) - sum(at > now for name, at in self._in_sync_at.items() if name in WORKERS)
        self.fewest = min(self.fewest, self.copies)
        self._site.after(5.0, self._count)

    def _check_ceph(self):
        """So rarely that a node can go and return in between."""
        degraded = {"PG_DEGRADED": {"message": "30 pgs degraded"}}
        details = {**self.warnings, **({} if self.copies == len(WORKERS) else degraded)}
        health = "HEALTH_WARN" if details else "HEALTH_OK"
        self.report = {"health": health, "details": details, "lastChecked": str(self._site.wall())}
        self._site.after(400.0, self._check_ceph)

    def as_longhorn(self):
        def volumes():
            status = {"state": "attached", "robustness": "healthy" if self.copies == len(WORKERS) else "degraded"}
            return [{"metadata": {"namespace": "longhorn-system", "name": "pvc-1"}, "status": status}]

        self._site.custom[kind("longhorn.io", "volumes")] = volumes
        return self

    def as_ceph(self):
        metadata = {"namespace": "rook-ceph", "name": "main"}
        self._site.custom[kind("ceph.rook.io", "cephclusters")] = lambda: [
            {"metadata": metadata, "status": {"ceph": self.report}}
        ]
        return self


def serve_alerts(site, names):
    def listed():
        return [{"fingerprint": name, "labels": {"alertname": name}, "status": {"state": "active"}} for name in names]

    site.pages["monitoring/alerts:9093/api/v2/alerts"] = listed
    site.pages["monitoring/alerts:9093/api/v2/status"] = lambda: {"uptime": "1970-01-01T00:00:00Z"}
    return {"name": "alerts", "alertmanager": "monitoring/alerts:9093"}


@pytest.mark.parametrize("system", [Replicas.as_longhorn, Replicas.as_ceph])
@pytest.mark.slow
def test_no_second_replica_is_lost_without_any_configuration(operator, system):
    replicas = system(Replicas(operator.site))

    operator.run(*REBOOT)

    assert (replicas.fewest, replicas.copies) == (2, 3)


def test_replicas_are_lost_with_the_check_turned_off(operator):
    replicas = Replicas(operator.site).as_longhorn()
    operator.configure(health_checks=[{"name": "longhorn", "enabled": False}])

    operator.run(*REBOOT)

    assert replicas.fewest == 0


@pytest.mark.lab_full
def test_upgrade_waits_for_storage_too(operator):
    replicas = Replicas(operator.site).as_longhorn()

    operator.run("upgrade", "apply", "--to", "1.37", "--no-try-data")

    assert replicas.fewest == 2
    assert "Health checks:     longhorn" in operator.said


@pytest.mark.slow
def test_accepted_ceph_warning_does_not_hide_the_rebuild(operator, screen):
    replicas = Replicas(operator.site).as_ceph()
    replicas.warnings["RECENT_CRASH"] = {}
    operator.site.pass_time(400)

    assert operator.type(*REBOOT).code == 20
    assert operator.said == screen
    operator.run(*REBOOT, "--accept", "storage-degraded")

    assert replicas.fewest == 2


@pytest.mark.lab_full
def test_accepted_problem_counts_again_once_it_was_resolved(operator):
    replicas = Replicas(operator.site).as_ceph()
    replicas.warnings["PG_DEGRADED"] = {}
    operator.site.pass_time(400)
    plan = operator.plan(*REBOOT, "--accept", "storage-degraded")
    replicas.warnings.clear()
    operator.site.pass_time(400)

    with suppress(Crash):
        operator.world.start(plan, life=At(("cordon", "node-1")))
    operator.world.resume()

    assert replicas.fewest == 2


@pytest.mark.lab_full
def test_resume_checks_again_before_the_cordon(operator):
    healthy = [True]
    operator.site.commands["check"] = lambda: (0 if healthy else 1, "")
    operator.configure(health_checks=[{"name": "drbd", "command": "check"}])
    with suppress(Crash):
        operator.run("upgrade", "apply", "--to", "1.37", "--no-try-data", life=At(("start", "cp-1"), time=2))
    assert not operator.world.order("cordon")
    healthy.clear()

    with pytest.raises(GoalNotReached, match="drbd"):
        operator.world.resume()

    assert not operator.world.order("cordon")


@pytest.mark.parametrize("words", [("upgrade", "apply", "--to", "1.37"), ("node", "run", "node-1", "--", "true")])
def test_storage_that_cannot_be_read_blocks_the_start(operator, words):
    Replicas(operator.site).as_longhorn()
    operator.site.forbidden.add("manifests")

    refused = operator.type(*words)

    assert (refused.code, "HealthCheckUnavailable" in refused.text) == (20, True)


def test_degraded_storage_does_not_fail_a_command_with_nothing_to_do(operator):
    operator.site.commands["check"] = lambda: (1, "")
    operator.configure(health_checks=[{"name": "drbd", "command": "check", "storage": True}])

    assert operator.type("reboot", "--all", "--if-required").code == 0


def test_update_without_a_drain_only_warns_about_degraded_storage(operator):
    operator.site.commands["check"] = lambda: (1, "")
    operator.configure(health_checks=[{"name": "drbd", "command": "check", "storage": True}])
    operator.site.machines["node-1"].system.offered = {"curl": "8.1"}

    operator.run("os-upgrade", "node-1", "--reboot", "never")

    assert "WARNING  StorageDegraded" in operator.said


def test_several_nodes_at_once_get_a_warning(operator):
    Replicas(operator.site).as_longhorn()

    operator.plan(*REBOOT, "--max-unavailable", "2")

    assert "StorageAtRisk" in operator.said


@pytest.mark.lab_full
def test_new_alert_stops_the_roll_until_it_is_gone_but_an_old_one_does_not(operator):
    names = ["Old"]
    operator.configure(health_checks=[serve_alerts(operator.site, names)], health_timeout="5m")

    with pytest.raises(GoalNotReached, match=r"after 5m: alerts: New is firing\n"):
        operator.run(*REBOOT, life=At(("cordon", "node-1"), lambda: names.append("New")))
    assert operator.world.order("cordon") == ["node-1"]
    assert "HealthCheckFailing" in operator.said
    names.remove("New")
    operator.world.resume()

    assert operator.world.order("cordon") == list(WORKERS)


@pytest.mark.lab_full
def test_alertmanager_that_becomes_unreachable_never_counts_as_passed(operator):
    operator.configure(health_checks=[serve_alerts(operator.site, [])])

    with pytest.raises(GoalNotReached, match="alerts: cannot be checked: cannot reach"):
        operator.run(*REBOOT, life=At(("cordon", "node-1"), operator.site.pages.clear))

    assert operator.world.order("cordon") == ["node-1"]


@pytest.mark.slow
def test_alert_during_the_soak_keeps_the_other_nodes_in_service(operator):
    names = []
    operator.configure(health_checks=[serve_alerts(operator.site, names)])
    late = At(("uncordon", "node-1"), lambda: operator.site.after(300.0, lambda: names.append("Late")))

    with pytest.raises(GoalNotReached, match=r"soak of node-1:\s+alerts: Late is firing"):
        operator.run(*REBOOT, "--canary", "1", "--soak", "10m", life=late)


@pytest.mark.parametrize(("rc", "finding"), [(1, "WARNING HealthCheckFailing"), (127, "ERROR HealthCheckUnavailable")])
def test_only_exit_code_1_is_an_answer(operator, rc, finding):
    operator.site.commands["check"] = lambda: (rc, "one\n\x1b[31mtwo\x07")
    operator.configure(health_checks=[{"name": "own", "command": "check"}])

    text = operator.type(*REBOOT).text

    assert finding in text
    assert f"exited with code {rc}: two" in text


def test_unknown_resource_type_is_reported_with_its_line(operator):
    operator.configure(health_checks=[{"name": "db", "objects": "clusters", "for": "create"}])

    refused = operator.type(*REBOOT)

    assert refused.code == 2
    assert "orchestrator.yaml:3: the cluster has no resource type `clusters`" in refused.text


@pytest.mark.parametrize(
    "words",
    [REBOOT, ("os-upgrade", *WORKERS, "--reboot", "always"), ("drain", "node-1", "node-2", "--ignore-daemonsets")],
)
def test_hooks_run_around_each_node(operator, words):
    operator.site.rules.max_unavailable = 2  # a drain leaves its nodes cordoned
    operator.run(*words, "--before-node", "before", "--after-node", "after")

    ran = [(argv[-1], argv[1].partition("=")[2]) for _, argv in operator.site.hooks]
    assert ran == [(when, node) for node in WORKERS if node in words for when in ("before", "after")]


def test_checks_do_not_see_what_the_hooks_set(operator):
    """Such as Ceph's `noout`, which is a warning."""
    operator.site.commands["check"] = lambda: (len(operator.site.hooks) % 2, "")
    operator.configure(health_checks=[{"name": "flags", "command": "check"}], before_node="set", after_node="unset")

    operator.run(*REBOOT)

    assert len(operator.site.hooks) == 2 * len(WORKERS)


def test_node_that_was_uncordoned_is_drained_again_without_checking_what_its_hook_set(operator):
    operator.site.commands["check"] = lambda: (
        int(bool(operator.site.hooks) and operator.site.hooks[-1][1][-1] == "set"),
        "",
    )
    operator.configure(health_checks=[{"name": "flags", "command": "check"}], before_node="set", after_node="unset")
    with suppress(Crash):
        operator.run("reboot", "node-1", life=At(("evict",)))
    operator.world.uncordon("node-1")

    operator.world.resume()

    assert operator.site.machines["node-1"].boots == 2


@pytest.mark.lab_full
def test_accepted_degradation_does_not_hide_the_rebuild(operator):
    replicas = Replicas(operator.site).as_ceph()
    replicas.warnings["PG_DEGRADED"] = {"message": "1 pg degraded"}
    operator.site.pass_time(400)

    operator.run(*REBOOT, "--accept", "StorageDegraded")

    assert replicas.fewest == 2


def test_stale_ceph_status_blocks_the_start(operator):
    Replicas(operator.site).as_ceph().report["lastChecked"] = "2020-01-01T00:00:00Z"

    refused = operator.type(*REBOOT)

    assert (refused.code, "HealthCheckUnavailable" in refused.text) == (20, True)


def test_dead_prometheus_stops_the_roll(operator):
    names = ["Watchdog"]
    operator.configure(health_checks=[serve_alerts(operator.site, names)], health_timeout="1m")

    with pytest.raises(GoalNotReached, match="Watchdog has stopped firing"):
        operator.run(*REBOOT, life=At(("cordon", "node-1"), names.clear))

    assert operator.world.order("cordon") == ["node-1"]


@pytest.mark.lab_full
@pytest.mark.parametrize("words", [("reboot", "node-1"), ("upgrade", "apply", "--to", "1.37", "--no-try-data")])
def test_quiet_run_prints_what_it_ignores(operator, words):
    operator.configure(health_checks=[serve_alerts(operator.site, ["ShopDown"])])

    operator.run(*words, "--quiet")

    assert "HealthCheckFailing" in operator.said
    assert "ShopDown" in operator.said

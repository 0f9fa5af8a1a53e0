"""How objects and alerts are judged."""

import json

import pytest

from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.model import WebAnswer
from orchestrator.maintenance.health.custom import alerts, objects, preflight
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck, old_problems
from orchestrator.maintenance.health.custom.settings import defaults

CEPH, LONGHORN = defaults().checks
STARTED = WebAnswer(b'{"uptime": "1970-01-01T00:00:00.000Z"}', 1000.0)


def named(name, **status):
    return {"metadata": {"namespace": "s", "name": name}, "status": status}


@pytest.mark.parametrize(
    ("state", "robustness", "passes"),
    [
        ("attached", "healthy", True),
        ("detached", "unknown", True),
        ("attached", "degraded", False),
        ("attached", "unknown", False),
        ("attaching", "unknown", True),
        ("attaching", "faulted", False),
        ("detached", "faulted", False),
    ],
)
def test_longhorn_volume(state, robustness, passes):
    result = objects.evaluate(LONGHORN, [named("v", state=state, robustness=robustness)])

    assert result.failure == ("" if passes else f"s/v: {robustness}")


def test_each_warning_of_ceph_is_a_problem_of_its_own():
    ceph = {"health": "HEALTH_WARN", "details": {"RECENT_CRASH": {}, "PG_DEGRADED": {}}, "lastChecked": "noon"}

    result = objects.evaluate(CEPH, [named("a", ceph=ceph), named("new")])

    assert list(result.problems) == ["s/a RECENT_CRASH", "s/a PG_DEGRADED", "s/new"]
    assert result.status_times == {"s/a": "noon"}


@pytest.mark.parametrize(
    ("wanted", "found", "failure"),
    [
        ("condition=Ready", [], "cannot be checked: no object matches pods"),
        ("create", [], "no object matches pods"),
        ("create", [named("a")], ""),
        ("delete", [], ""),
        ("Delete", [named("a")], "s/a exists"),
        ("jsonpath={.status}=x", [named("a")], "cannot be checked: .status is an object or a list, not a value"),
    ],
)
def test_missing_and_unusable_objects(wanted, found, failure):
    assert objects.evaluate(HealthCheck("c", objects="pods", wait_for=(wanted,)), found).failure == failure


def test_core_type_wins_and_other_ambiguities_are_mistakes():
    groups = {"": "nodes", "longhorn.io": "nodes", "a.io": "clusters", "b.io": "clusters"}
    served = [
        ResourceType(group, "v1", name, "K", namespaced=False, verbs=frozenset()) for group, name in groups.items()
    ]

    assert objects.find_type("nodes", served).group == ""
    assert objects.find_type("nodes.longhorn.io", served).group == "longhorn.io"
    with pytest.raises(ValueError, match=r"clusters\.a\.io or clusters\.b\.io"):
        objects.find_type("clusters", served)


def firing(*matchers, status=STARTED):
    listed = [
        ({"alertname": "Watchdog", "severity": "none"}, "active"),
        ({"alertname": "Down", "severity": "critical", "instance": "a:9100"}, "active"),
        ({"alertname": "Plain"}, "unprocessed"),
        ({"alertname": "Silenced", "severity": "critical"}, "suppressed"),
    ]
    body = [{"fingerprint": of["alertname"], "labels": of, "status": {"state": state}} for of, state in listed]
    check = HealthCheck("c", alertmanager="http://a", matchers=matchers)
    return alerts.evaluate(check, WebAnswer(json.dumps(body).encode(), 0.0), status)


@pytest.mark.parametrize(
    ("matchers", "expected"),
    [
        ((), ["Down", "Plain"]),
        (("severity = critical",), ["Down"]),
        (('severity=~"crit"',), []),
        (('severity=""',), ["Plain"]),
        (('alertname!~"D.*|P.*"', "severity!=info"), ["Watchdog"]),
        ((r'instance=~"a:\\d+"',), ["Down"]),
    ],
)
def test_matchers_select_alerts_that_are_not_silenced(matchers, expected):
    assert list(firing(*matchers).problems) == expected


def test_alertmanager_that_just_started_is_not_trusted():
    assert not firing().why_incomplete
    assert firing(status=WebAnswer(STARTED.body, 60.0)).why_incomplete


def test_login_page_is_not_an_alertmanager():
    assert "does not respond like an Alertmanager" in firing(status=WebAnswer(b"<html>", 0.0)).error


def test_check_may_name_one_object_of_a_type_that_must_exist():
    kind, name = objects.kind_and_name(HealthCheck("web", objects="deploymnet/web"))

    assert name == "web"
    with pytest.raises(ValueError, match="no resource type `deploymnet`"):
        objects.find_type(kind, ())


ALERTS = HealthCheck("c", alertmanager="monitoring/alerts:9093", by_subject=True)


def judged(check, *labels, state="active"):
    body = [{"fingerprint": str(each), "labels": each, "status": {"state": state}} for each in labels]
    return alerts.evaluate(check, WebAnswer(json.dumps(body).encode(), 0.0), STARTED)


def planned(result):
    return preflight.required_checks([result])[0]


@pytest.mark.parametrize(("matcher", "counts"), [("alertname=~Kube.*", False), ("alertname=KubeVersionMismatch", True)])
def test_version_mismatch_only_counts_if_asked_for(matcher, counts):
    assert bool(judged(HealthCheck("c", matchers=(matcher,)), {"alertname": "KubeVersionMismatch"}).failure) == counts


@pytest.mark.parametrize(
    ("labels", "change", "is_new"),
    [
        ({"job_name": "a"}, {"instance": "b"}, False),
        ({"job_name": "a"}, {"job_name": "b"}, True),
        ({"job": "kube-state-metrics", "pod": "kube-state-metrics-a"}, {"pod": "kube-state-metrics-b"}, False),
        ({"job": "kube-state-metrics", "node": "a"}, {"node": "b"}, True),
        ({"job": "node-exporter"}, {"instance": "b"}, True),
    ],
)
def test_alert_is_identified_by_its_subject(labels, change, is_new):
    old = {"instance": "a", **labels}
    check = planned(judged(ALERTS, old))

    assert not old_problems([judged(check)]).resolved
    assert bool(judged(check, old | change).failure) == is_new


def test_fingerprint_in_an_older_journal_stays_known():
    old = {"job_name": "a", "instance": "a"}

    assert not judged(HealthCheck("c", alertmanager="http://a", preexisting_subjects=(str(old),)), old).failure


def test_watchdog_is_only_required_if_it_fired_before():
    watchdog = {"alertname": "Watchdog", "severity": "none"}
    check = planned(judged(ALERTS, watchdog))

    assert judged(check).failure == alerts.NO_WATCHDOG
    assert not judged(check, watchdog, state="suppressed").failure
    assert not judged(planned(judged(ALERTS))).failure


@pytest.mark.parametrize("check", [ALERTS, CEPH])
def test_network_policy_is_only_suspected_for_a_proxied_alertmanager(check):
    (finding,) = preflight.findings([CheckResult(check, error="timed out")])

    assert ("NetworkPolicy" in finding.remedy) == (check is ALERTS)


def test_attaching_volume_is_waited_for_unless_it_was_stuck_from_the_start():
    volumes = [named("v", state="attaching", robustness="unknown")]
    first = objects.evaluate(LONGHORN, volumes)
    stuck = objects.evaluate(planned(first), volumes)

    assert not list(preflight.findings([first]))
    assert (first.why_undecided, stuck.why_undecided) == ("s/v: unknown", "")
    assert old_problems([stuck]).remaining
    assert old_problems([objects.evaluate(planned(first), [])]).resolved


@pytest.mark.parametrize(
    ("interval", "age_s", "is_stale"), [("", 300, False), ("", 700, True), ("10m0s", 700, False), ("?", 700, False)]
)
def test_age_of_the_ceph_status(interval, age_s, is_stale):
    ceph = named("a", ceph={"health": "HEALTH_OK", "lastChecked": "1970-01-01T00:00:00Z"})
    ceph["spec"] = {"healthCheck": {"daemonHealth": {"status": {"interval": interval}}}}

    assert bool(objects.evaluate(CEPH, [ceph], age_s).error) == is_stale


@pytest.mark.parametrize(
    ("warning", "before", "after", "is_worse"),
    [
        ("OSD_DOWN", "1 osds down", "2 osds down", True),
        ("MON_DOWN", "2/5 mons down", "1/5 mons down", False),
        ("PG_DEGRADED", "1 pg degraded", "9 pgs degraded", True),
        ("PG_DEGRADED", "1 pg degraded, 9 pgs undersized", "2 pgs degraded, 9 pgs undersized", False),
        ("PG_DEGRADED", "10/100 objects degraded (10.000%)", "21/200 objects degraded (10.500%)", False),
        ("PG_DEGRADED", "10/100 objects degraded (10.000%)", "40/100 objects degraded (40.000%)", True),
    ],
)
def test_accepted_ceph_warning_must_not_get_worse(warning, before, after, is_worse):
    def report(message):
        return [named("a", ceph={"health": "HEALTH_WARN", "details": {warning: {"message": message}}})]

    check = planned(objects.evaluate(CEPH, report(before)))

    assert bool(objects.evaluate(check, report(after)).failure) == is_worse

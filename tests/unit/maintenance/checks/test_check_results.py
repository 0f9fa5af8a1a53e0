"""How objects and alerts are judged."""

import json

import pytest

from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.model import WebAnswer
from orchestrator.maintenance.checks import alerts, objects
from orchestrator.maintenance.checks.model import HealthCheck
from orchestrator.maintenance.checks.settings import defaults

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
        ("attaching", "unknown", False),
        ("detached", "faulted", False),
    ],
)
def test_longhorn_volume(state, robustness, passes):
    result = objects.judge(LONGHORN, [named("v", state=state, robustness=robustness)])

    assert result.failure == ("" if passes else f"s/v: {robustness}")


def test_each_warning_of_ceph_is_a_problem_of_its_own():
    ceph = {"health": "HEALTH_WARN", "details": {"RECENT_CRASH": {}, "PG_DEGRADED": {}}, "lastChecked": "noon"}

    result = objects.judge(CEPH, [named("a", ceph=ceph), named("new")])

    assert list(result.problems) == ["s/a RECENT_CRASH", "s/a PG_DEGRADED", "s/new"]
    assert result.versions == {"s/a": "noon"}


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
    assert objects.judge(HealthCheck("c", objects="pods", wait_for=(wanted,)), found).failure == failure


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
    return alerts.judge(check, WebAnswer(json.dumps(body).encode(), 0.0), status)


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
    assert not firing().incomplete
    assert firing(status=WebAnswer(STARTED.body, 60.0)).incomplete


def test_login_page_is_not_an_alertmanager():
    assert "does not respond like an Alertmanager" in firing(status=WebAnswer(b"<html>", 0.0)).error


def test_check_may_name_one_object_of_a_type_that_must_exist():
    kind, name = objects.kind_and_name(HealthCheck("web", objects="deploymnet/web"))

    assert name == "web"
    with pytest.raises(ValueError, match="no resource type `deploymnet`"):
        objects.find_type(kind, ())

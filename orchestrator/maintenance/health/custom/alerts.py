"""Evaluate a health check against the alerts of an Alertmanager. Pure.

Source: Alertmanager, `api/v2/openapi.yaml`. An alert that is silenced or inhibited has the state `suppressed`, and one
that is still pending in Prometheus is not listed.

An alert's *subject* is the key by which a run recognizes it again. Unlike Alertmanager's fingerprint, it stays the same
when a drain moves the exporter, the pod that reports the metric.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

import msgspec

from orchestrator.formats.decoding import decoder
from orchestrator.kube.model import WebAnswer
from orchestrator.maintenance.health.custom.matchers import Matcher, parse_matcher
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck
from orchestrator.messages.text import elapsed

ALERTS = "/api/v2/alerts"
STATUS = "/api/v2/status"
#: Source: kube-prometheus: Watchdog always fires and InfoInhibitor often does. Both have this severity.
DEFAULT_MATCHERS = ('severity!="none"',)
#: Alertmanager keeps alerts only in memory, so after a restart it lacks them until Prometheus sends them again.
#: Source: Prometheus, `--rules.alert.resend-delay` and `evaluation_interval`: one minute each by default.
REFILL_S = 120.0
WATCHDOG = "Watchdog"  # always fires, to prove that alerting works
NO_WATCHDOG = f"{WATCHDOG} has stopped firing, so Prometheus may be down"
#: Alerts that a run has to cause, and that only finishing it clears.
#: Source: kube-prometheus, `kubernetesControlPlane-prometheusRule.yaml`: it fires after 15 minutes of mixed minors.
_UNAVOIDABLE = ("KubeVersionMismatch",)
_KUBE_STATE_METRICS = "kube-state-metrics"
#: Labels of objects that belong to no node.
_WORKLOAD_LABELS = ("job_name", "cronjob", "deployment", "statefulset", "daemonset", "persistentvolumeclaim")
#: The labels that say what an alert is about, best first.
_DESCRIBING_LABELS = (*_WORKLOAD_LABELS, "node", "pod", "instance", "namespace")
_DNS_LABEL = r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
_SERVICE = re.compile(
    rf"(?P<namespace>{_DNS_LABEL})/(?P<service>(?:https?:)?{_DNS_LABEL}:{_DNS_LABEL})(?P<prefix>/[\w./-]*)?"
)


@dataclass(frozen=True, slots=True)
class ProxiedService:
    """An Alertmanager that is reached through the API server."""

    namespace: str
    service: str  # `[https:]NAME:PORT`
    prefix: str  # its `--web.route-prefix`


class _State(msgspec.Struct):
    state: str


class _Alert(msgspec.Struct):
    fingerprint: str
    labels: dict[str, str]
    status: _State


class _Status(msgspec.Struct):
    uptime: datetime  # when it started


def proxied_service(address: str) -> ProxiedService | None:
    """Parse `NAMESPACE/[https:]SERVICE:PORT[/PREFIX]`; None if the address has another form."""
    match = _SERVICE.fullmatch(address)
    if match is None:
        return None
    return ProxiedService(match["namespace"], match["service"], (match["prefix"] or "").rstrip("/"))


def evaluate(check: HealthCheck, alerts_response: WebAnswer, status_response: WebAnswer) -> CheckResult:
    """Return the firing alerts that the check's matchers select."""
    try:
        alerts = decoder(list[_Alert]).decode(alerts_response.body)
        started = decoder(_Status).decode(status_response.body).uptime
    except msgspec.DecodeError:
        return CheckResult(check, error=f"{check.alertmanager} does not respond like an Alertmanager")

    problems = {}
    subject_by_fingerprint = {}
    for alert in _selected_alerts(check, alerts):
        # Runs of older releases lack `by_subject`, and always use the fingerprint.
        subject = _subject(alert) if check.by_subject else alert.fingerprint
        subject_by_fingerprint[alert.fingerprint] = subject
        problems[subject] = f"{_describe(alert)} is firing"

    uptime_s = status_response.at - started.timestamp()
    just_started = uptime_s < REFILL_S
    incomplete = f"Alertmanager started less than {elapsed(REFILL_S)} ago, and may lack alerts" if just_started else ""

    has_watchdog = any(alert.labels.get("alertname") == WATCHDOG for alert in alerts)
    expects_watchdog = check.needs_watchdog and not just_started
    if expects_watchdog and not has_watchdog:
        problems[f"no {WATCHDOG}"] = NO_WATCHDOG
    return CheckResult(
        check, problems, why_incomplete=incomplete, fingerprints=subject_by_fingerprint, has_watchdog=has_watchdog
    )


def _selected_alerts(check: HealthCheck, alerts: Sequence[_Alert]) -> list[_Alert]:
    matchers = [parse_matcher(text) for text in check.matchers or DEFAULT_MATCHERS]
    return [alert for alert in alerts if alert.status.state != "suppressed" and _is_selected(alert, matchers)]


def _is_selected(alert: _Alert, matchers: Sequence[Matcher]) -> bool:
    name = alert.labels.get("alertname", "")
    if name in _UNAVOIDABLE and not _is_mentioned(name, matchers):
        return False
    return all(matcher.holds(alert.labels) for matcher in matchers)


def _is_mentioned(alert_name: str, matchers: Sequence[Matcher]) -> bool:
    return any(alert_name in matcher.pattern.pattern for matcher in matchers)


def _stable_labels(alert: _Alert) -> dict[str, str]:
    """Return the labels without those that only say where the exporter runs."""
    labels = alert.labels
    exporter_labels: set[str] = set()
    if any(label in labels for label in _WORKLOAD_LABELS):
        exporter_labels = {"instance", "node"}  # a workload belongs to no node, so these locate the exporter
    # Source: kube-prometheus, `kubeStateMetrics-serviceMonitor.yaml`: `instance` is the address of the exporter's pod,
    # and rules such as KubeJobFailed keep it.
    if any(_KUBE_STATE_METRICS in labels.get(label, "") for label in ("job", "service")):
        exporter_labels.add("instance")
    if _KUBE_STATE_METRICS in labels.get("pod", ""):
        exporter_labels.add("pod")
    return {label: value for label, value in labels.items() if label not in exporter_labels}


def _subject(alert: _Alert) -> str:
    """Return a key that stays the same when a drain moves the alert's exporter.

    A run tolerates alerts that fired before it. The fingerprint changes with any label, so they would look new.
    """
    labels = _stable_labels(alert)
    if labels == alert.labels:
        return alert.fingerprint  # no label locates the exporter, so the fingerprint is already stable
    return ",".join(f"{label}={value!r}" for label, value in sorted(labels.items()))


def _describe(alert: _Alert) -> str:
    name = alert.labels.get("alertname", "an alert")
    labels = _stable_labels(alert)
    target = next((labels[label] for label in _DESCRIBING_LABELS if label in labels), "")
    return f"{name} ({target})" if target else name

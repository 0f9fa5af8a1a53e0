"""Decide whether a cluster of a rollout is healthy.

A problem is "known" if it existed before the cluster's run. Watchdog is the alert that always fires, to show that
alerting works.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

from orchestrator.accepting import accept_flag
from orchestrator.commands.play.rollout.member import identity_of
from orchestrator.commands.play.rollout.model import UNHEALTHY, RolloutCluster
from orchestrator.errors import ApiForbidden, OrchestratorError
from orchestrator.maintenance.custom_checks.alerts import NO_WATCHDOG
from orchestrator.maintenance.custom_checks.ask import first_results
from orchestrator.maintenance.custom_checks.model import MAX_PROBLEMS, CheckResult
from orchestrator.maintenance.fleet.connection import connected
from orchestrator.maintenance.verification.facts import ClusterHealth, RunScope, compare, crash_looping
from orchestrator.maintenance.verification.reading import check_problems, read_health
from orchestrator.text import names

#: Long enough for a restart of the API server, which should not restart a soak of several days.
RETRY_TIMEOUT_S = 60.0
#: A node may take this long to become Ready after an autoscaler has added it.
_JOINING_S = 900.0


@dataclass(frozen=True, slots=True)
class HealthSample:
    """The nodes, workloads and health checks of a cluster at one moment."""

    problems: Mapping[str, str] = field(default_factory=dict)  # `node/NAME` or `CHECK: SUBJECT` -> the problem
    errors: tuple[str, ...] = ()  # what could not be checked
    health: ClusterHealth | None = None  # None if the user may not read pods and workloads
    watchdogs: Mapping[str, bool] = field(default_factory=dict)  # each alert check -> whether Watchdog is firing
    renamed: Mapping[str, str] = field(default_factory=dict)  # an alert's key in older releases -> its key now
    identity: str = ""  # "" if the cluster could not be read
    version: str = ""  # of the API server
    kubelets: Mapping[str, float] = field(default_factory=dict)  # version -> when its oldest node was created

    def keys_before_run(self) -> list[str]:
        """Return what to record before the cluster's run: its problems, and the Watchdogs that must keep firing."""
        return [*self.problems, *(_watchdog_key(check) for check, firing in self.watchdogs.items() if firing)]

    def still_known(self, known: Collection[str]) -> list[str]:
        """Return `known` without what has recovered. Alerts stay: they disappear for a while if an exporter moves."""
        keys = (self.renamed.get(key, key) for key in known)
        return [key for key in keys if key in self.problems or self._is_alert(key)]

    def _is_alert(self, key: str) -> bool:
        check, _, _ = key.partition(": ")
        return check in self.watchdogs

    def regressions(self, baseline: ClusterHealth | None, accepted: Collection[str] = ()) -> list[str]:
        """Compare with the cluster before its run. A changed spec is no excuse, as it may be the playbook's work."""
        if baseline is None or self.health is None:
            return []
        expected = RunScope(changed_nodes=baseline.nodes, accepted=accepted, excuses_spec_changes=False)
        return [each.text for each in compare(baseline, self.health, expected) if not each.excuse]

    def failure(self, known: Collection[str], accepted: Collection[str], *, ignores_known: bool) -> str:
        """Return which nodes and checks are failing; "" if none is.

        A check that was failing before the run (`known`) cannot show that the run did no harm. So it counts too, unless
        it is `accepted` or `ignores_known` is set. A new alert counts even if its check is accepted.
        """
        failing_before = set(self.still_known(known))
        failures = []
        for key, text in self.problems.items():
            node_or_check = key.removeprefix("node/").partition(": ")[0]
            is_new = key not in failing_before
            if node_or_check in accepted:
                is_alert = node_or_check in self.watchdogs
                if is_new and is_alert:
                    failures.append(text)
            elif is_new:
                failures.append(text)
            elif not ignores_known and not key.startswith("node/"):
                flag = accept_flag(UNHEALTHY, node_or_check)
                failures.append(f"{text} (already before its run; to ignore that: {flag})")
        for check, firing in self.watchdogs.items():
            if not firing and _watchdog_key(check) in failing_before:
                failures.append(f"{check}: {NO_WATCHDOG}")
        return names([*self.errors, *failures], MAX_PROBLEMS)


def _watchdog_key(check: str) -> str:
    return f"{check}: needs Watchdog"


def sample_health(cluster: RolloutCluster) -> HealthSample:
    """Read the nodes, and run the cluster's health checks."""
    try:
        with connected(cluster.entry, RETRY_TIMEOUT_S, tuple(cluster.environment.items())) as connection:
            joined_by = connection.clock.wall() - _JOINING_S
            identity = identity_of(connection)
            version = connection.server_info().version()
            nodes = connection.read_only.nodes()
            results = first_results(connection.read_only, cluster.checks, connection.clock.wall)
            health = None
            with suppress(ApiForbidden):
                health = read_health(connection.read_only, partial(crash_looping, now=connection.clock.wall()))
    except OrchestratorError as err:
        return HealthSample(errors=(str(err),))
    problems = {
        f"node/{node.name}": f"{node.name} is not Ready"
        for node in nodes
        if not node.ready and node.created < joined_by
    }
    # Newest first, so that the oldest node of each version overwrites the others.
    kubelets = {node.kubelet_version: node.created for node in sorted(nodes, key=lambda node: -node.created)}
    return replace(build_sample(problems, results, health), identity=identity, version=version, kubelets=kubelets)


def build_sample(
    node_problems: dict[str, str], results: Sequence[CheckResult], health: ClusterHealth | None
) -> HealthSample:
    """Combine what was read from a cluster."""
    errors = []
    watchdogs = {}
    renamed = {}
    for result in results:
        name = result.check.name
        if why := result.error or result.incomplete:
            errors.append(f"{name} cannot be checked: {why}")
        if result.check.alertmanager and not result.error:
            watchdogs[name] = result.has_watchdog
        for fingerprint, subject in result.fingerprints.items():
            renamed[f"{name}: {fingerprint}"] = f"{name}: {subject}"
    problems = node_problems | check_problems(results)
    return HealthSample(problems=problems, errors=tuple(errors), health=health, watchdogs=watchdogs, renamed=renamed)

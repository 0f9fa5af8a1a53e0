"""Decide whether a cluster of a rollout is healthy, compared with how it was before its run.

A sample is taken before the run, and the keys of its problems are stored. The samples after the run (the soak) use
those keys to tell new problems from old ones. `accepted` holds the names from `--accept Unhealthy=NAME`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

from orchestrator.accepting import accept_flag
from orchestrator.commands.play.rollout.member import identity_of
from orchestrator.commands.play.rollout.model import RolloutCluster
from orchestrator.errors import ApiForbidden, OrchestratorError
from orchestrator.maintenance.automation.fleet.connection import connected
from orchestrator.maintenance.health.custom.alerts import NO_WATCHDOG
from orchestrator.maintenance.health.custom.ask import validate_and_run
from orchestrator.maintenance.health.custom.model import MAX_PROBLEMS, CheckResult
from orchestrator.maintenance.health.gates.excuses import UNHEALTHY, crash_looping
from orchestrator.maintenance.health.verification.comparison import RunScope, compare
from orchestrator.maintenance.health.verification.facts import ClusterHealth
from orchestrator.maintenance.health.verification.reading import check_problems, read_health
from orchestrator.messages.text import names

#: Long enough for a restart of the API server, which should not restart a soak of several days.
RETRY_TIMEOUT_S = 60.0
#: A node may take this long to become Ready after an autoscaler has added it.
_JOIN_GRACE_S = 900.0


@dataclass(frozen=True, slots=True)
class HealthSample:
    """The nodes, workloads and health checks of a cluster at one moment."""

    problems: Mapping[str, str] = field(default_factory=dict)  # `node/NAME` or `CHECK: SUBJECT` -> the problem
    errors: tuple[str, ...] = ()  # what could not be checked
    health: ClusterHealth | None = None  # None if the user may not read pods and workloads
    #: Each alert check -> whether Watchdog is firing. That alert always fires, to show that alerting works.
    watchdogs: Mapping[str, bool] = field(default_factory=dict)
    renamed: Mapping[str, str] = field(default_factory=dict)  # an alert's key in older releases -> its key now
    identity: str = ""  # "" if the cluster could not be read
    version: str = ""  # of the API server
    kubelets: Mapping[str, float] = field(default_factory=dict)  # version -> when its oldest node was created

    def keys_before_run(self) -> list[str]:
        """Return what to record before the cluster's run: its problems, and the Watchdogs that must keep firing."""
        return [*self.problems, *(_watchdog_key(check) for check, firing in self.watchdogs.items() if firing)]

    def without_recovered(self, keys_before_run: Collection[str]) -> list[str]:
        """Return the keys in their current spelling, without those of problems that are gone.

        All keys of an alert check stay, including its Watchdog's: alerts disappear for a while if an exporter moves.
        """
        current_keys = (self.renamed.get(key, key) for key in keys_before_run)
        return [key for key in current_keys if key in self.problems or self._is_of_alert_check(key)]

    @property
    def _alert_checks(self) -> Collection[str]:
        return self.watchdogs.keys()

    def _is_of_alert_check(self, key: str) -> bool:
        check, _, _ = key.partition(": ")
        return check in self._alert_checks

    def regressions(self, baseline: ClusterHealth | None, accepted: Collection[str] = ()) -> list[str]:
        """Describe what has become worse since the `baseline` from before the run, unless it is `accepted`."""
        if baseline is None or self.health is None:
            return []
        # The playbook may have touched any node, and changed any workload's spec.
        scope = RunScope(changed_nodes=baseline.nodes, accepted=accepted, excuses_spec_changes=False)
        return [each.text for each in compare(baseline, self.health, scope) if not each.excuse]

    def failure(self, keys_before_run: Collection[str], accepted: Collection[str], *, ignores_preexisting: bool) -> str:
        """Return which nodes and checks are failing; "" if none is.

        When a problem is excused:

            source        new problem   preexisting problem
            node          if accepted   always
            alert check   never         if accepted
            other check   if accepted   if accepted

        `ignores_preexisting` is for runs that an older release started: it needed no `--accept` for old problems.
        """
        recorded = set(self.without_recovered(keys_before_run))
        failures = []
        for key, text in self.problems.items():
            if key not in recorded:
                if not self._excuses_new(key, accepted):
                    failures.append(text)
            elif not ignores_preexisting and not self._excuses_preexisting(key, accepted):
                flag = accept_flag(UNHEALTHY.name, _source_of(key))
                failures.append(f"{text} (already before its run; to ignore that: {flag})")
        return names([*self.errors, *failures, *self._silent_watchdogs(recorded)], MAX_PROBLEMS)

    def _excuses_new(self, key: str, accepted: Collection[str]) -> bool:
        source = _source_of(key)
        return source in accepted and source not in self._alert_checks

    def _excuses_preexisting(self, key: str, accepted: Collection[str]) -> bool:
        # A check that was already failing cannot show that the run did no harm, so the user has to accept it.
        return key.startswith("node/") or _source_of(key) in accepted

    def _silent_watchdogs(self, keys_before_run: Collection[str]) -> list[str]:
        """Describe each check whose Watchdog fired before the run, and no longer does."""
        fired_before = [check for check in self.watchdogs if _watchdog_key(check) in keys_before_run]
        return [f"{check}: {NO_WATCHDOG}" for check in fired_before if not self.watchdogs[check]]


def _source_of(key: str) -> str:
    """Return the name of the node or check in a key of `HealthSample.problems`."""
    return key.removeprefix("node/").partition(": ")[0]


def _watchdog_key(check: str) -> str:
    return f"{check}: needs Watchdog"


SampleHealth = Callable[[RolloutCluster, ClusterHealth | None], HealthSample]


def sample_health(cluster: RolloutCluster, baseline: ClusterHealth | None) -> HealthSample:
    """Read the nodes and workloads, and run the cluster's health checks. `baseline` is None before the run."""
    try:
        with connected(cluster.entry, RETRY_TIMEOUT_S, tuple(cluster.environment.items())) as connection:
            grace_cutoff = connection.clock.wall() - _JOIN_GRACE_S
            identity = identity_of(connection)
            version = connection.server_info().version()
            nodes = connection.read_client.nodes()
            results = validate_and_run(connection.read_client, cluster.checks, connection.clock.wall)
            health = None
            with suppress(ApiForbidden):
                find_restarting = partial(crash_looping, now=connection.clock.wall())
                health = read_health(connection.read_client, find_restarting, baseline=baseline)
    except OrchestratorError as err:
        return HealthSample(errors=(str(err),))
    problems = {
        f"node/{node.name}": f"{node.name} is not Ready"
        for node in nodes
        if not node.ready and node.created < grace_cutoff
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
        if why := result.error or result.why_incomplete:
            errors.append(f"{name} cannot be checked: {why}")
        if result.check.alertmanager and not result.error:
            watchdogs[name] = result.has_watchdog
        for fingerprint, subject in result.fingerprints.items():
            renamed[f"{name}: {fingerprint}"] = f"{name}: {subject}"
    problems = node_problems | check_problems(results)
    return HealthSample(problems=problems, errors=tuple(errors), health=health, watchdogs=watchdogs, renamed=renamed)

"""Make sure that a cluster only gets what the finished clusters of a rollout have tried.

A version or a variable's value is "proven" if a cluster has finished the playbook with it.

For example, a playbook upgrades with `to: 1.37`, and the first stage gets 1.37.2. Later clusters are then pinned to
1.37.2, even if 1.37.3 has been released meanwhile. A cluster's peers are the clusters of its own stage.

An upgrade step without `to` installs the newest patch of the next minor version. Pinning a step overrides its `to`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from orchestrator.accepting import accept_flag, accepted_subjects
from orchestrator.commands.play.rollout.health import HealthSample
from orchestrator.commands.play.rollout.model import UNPROVEN_VERSION, VARIABLE_CHANGED, RolloutCluster, digest_of
from orchestrator.commands.play.rollout.record import ClusterRecord
from orchestrator.kube import versions
from orchestrator.kube.versions import Version

OUTDATED = "its steps or variables have changed since its run"
_MINOR_VERSION = re.compile(r"v?\d+\.\d+")


class FinishedCluster(NamedTuple):
    """A cluster that has finished the playbook."""

    cluster: RolloutCluster  # as the files describe it now
    record: ClusterRecord  # what its run received


def variable_digests(cluster: RolloutCluster, rollout_key: str) -> dict[str, str]:
    """Return digests, salted with `rollout_key`. The record keeps these, because the values may be secret."""
    return {name: digest_of(rollout_key, name, value) for name, value in cluster.environment.items()}


def lowest_kubelet_version(sample: HealthSample, *, created_until: float) -> Version | None:
    """Return the lowest version among the nodes that existed then. An autoscaler may add more from an old image."""
    kubelets = (versions.parse(text) for text, created in sample.kubelets.items() if created <= created_until)
    return min(filter(None, kubelets), default=None)


def why_version_lost(cluster: RolloutCluster, record: ClusterRecord, sample: HealthSample) -> str:
    """Return why a finished cluster no longer runs the version that it was to prove; "" if it does."""
    return _why_server_version_lost(cluster, record, sample) or _why_kubelet_version_lost(record, sample)


def _why_server_version_lost(cluster: RolloutCluster, record: ClusterRecord, sample: HealthSample) -> str:
    version_after_run = record.version  # "" until it has been sampled
    expected_text = version_after_run or record.target_version
    expected = versions.parse(expected_text)
    server = versions.parse(sample.version)
    if server is None or expected is None:
        return ""
    # The target may lack a patch number, so it is only a minimum. The version seen after an upgrade is exact.
    was_observed_after_upgrade = bool(cluster.upgrade_to_by_step and version_after_run)
    if server < expected or (was_observed_after_upgrade and server != expected):
        return f"it runs {server}, not {expected_text}"
    return ""


def _why_kubelet_version_lost(record: ClusterRecord, sample: HealthSample) -> str:
    lowest = lowest_kubelet_version(sample, created_until=record.version_sampled_at or 0.0)
    lowest_after_run = versions.parse(record.kubelet)
    if lowest and lowest_after_run and lowest < lowest_after_run:
        return f"a kubelet is back at {lowest}"
    return ""


def why_variable_unproven(
    cluster: RolloutCluster, record: ClusterRecord, finished: Sequence[FinishedCluster], rollout_key: str
) -> str:
    """Return why an edit gives the cluster a value that no other has tried.

    Values that already differed when the rollout began, such as a region, are intended.
    """
    if not finished:
        return ""
    accepted = accepted_subjects(record.accepted, VARIABLE_CHANGED.name)
    for name, digest in variable_digests(cluster, rollout_key).items():
        if name in accepted:
            continue
        is_proven = any(other.cluster.environment.get(name) == cluster.environment[name] for other in finished)
        if is_proven:
            continue
        initial_digest = record.first_variables.get(name)
        was_edited = digest != initial_digest
        # An unedited value is also unproven if a finished cluster began with the same one, but ran with another:
        # both began with `chart: 1`, but the canary was edited and has only tried `chart: 2`.
        shared_initial_value = any(other.record.first_variables.get(name) == initial_digest for other in finished)
        if was_edited or shared_initial_value:
            flag = accept_flag(VARIABLE_CHANGED.name, name)
            return f"no finished cluster has its value of `{name}`; if that is intended: {flag}"
    return ""


def requested_version(cluster: RolloutCluster) -> str:
    """Return the `to` of the last upgrade in the playbook; "" for the next minor version, or without an upgrade."""
    return cluster.upgrade_to_by_step[max(cluster.upgrade_to_by_step)] if cluster.upgrade_to_by_step else ""


def target_version(
    cluster: RolloutCluster, running_text: str, earlier: Sequence[FinishedCluster], peers: Sequence[FinishedCluster]
) -> str:
    """Return the version to install: the one that earlier stages or else `peers` have proven, or the requested one."""
    proven = proven_version(cluster, running_text, earlier) or proven_version(cluster, running_text, peers)
    return str(proven).removeprefix("v") if proven else requested_version(cluster)


def proven_version(cluster: RolloutCluster, running_text: str, finished: Sequence[FinishedCluster]) -> Version | None:
    """Return the version to pin the cluster's last upgrade to; None if no finished cluster has a suitable one."""
    running = versions.parse(running_text)
    if not cluster.upgrade_to_by_step or running is None:
        return None
    proven = list(filter(None, (versions.parse(other.record.version) for other in finished)))
    requested_text = requested_version(cluster)
    requested = versions.parse(requested_text)
    if requested is None:
        return _proven_version_without_to(cluster, running, proven)
    if _step_without_to_reaches(requested.minor, cluster, running):
        return None
    if _has_patch_number(requested_text):
        return requested if requested in proven else None
    return _proven_patch(requested.minor, running, proven)


def _proven_version_without_to(cluster: RolloutCluster, running: Version, proven: Sequence[Version]) -> Version | None:
    """Choose the version for a playbook whose last upgrade has no `to`."""
    if len(cluster.upgrade_to_by_step) == 1:
        return _proven_patch(running.minor + 1, running, proven) or _proven_patch(running.minor, running, proven)
    # Only the last step is pinned, so the others could overshoot any lower version.
    final_minor = max(_minor_after_each_step(cluster, running).values())
    return _proven_patch(final_minor, running, proven)


def _step_without_to_reaches(minor: int, cluster: RolloutCluster, running: Version) -> bool:
    """Return whether a step without `to` could reach this minor version first, with an untried patch."""
    minor_by_step = _minor_after_each_step(cluster, running)
    return any(minor_by_step[step] >= minor for step in _steps_without_to(cluster))


def _proven_patch(minor: int, running: Version, proven: Sequence[Version]) -> Version | None:
    """Return the lowest proven patch of a minor version, or `running` if that is already a later patch of it."""
    patches = [version for version in proven if version.minor == minor]
    if not patches:
        return None
    lowest = min(patches)
    would_downgrade = running.major_minor == lowest.major_minor and running > lowest
    return running if would_downgrade else lowest


def _minor_after_each_step(cluster: RolloutCluster, running: Version) -> dict[int, int]:
    """Return step number -> the minor version that the cluster runs after that upgrade, if nothing is pinned."""
    minor = running.minor
    minor_by_step = {}
    for step, to in sorted(cluster.upgrade_to_by_step.items()):
        requested = versions.parse(to)
        minor = max(minor, requested.minor) if requested else minor + 1
        minor_by_step[step] = minor
    return minor_by_step


def _steps_without_to(cluster: RolloutCluster) -> list[int]:
    return [step for step, to in cluster.upgrade_to_by_step.items() if not to]


def _has_patch_number(version_text: str) -> bool:
    return bool(version_text) and not _MINOR_VERSION.fullmatch(version_text)


def why_version_unproven(
    cluster: RolloutCluster, record: ClusterRecord, running_text: str, finished: Sequence[FinishedCluster]
) -> str:
    """Return why the cluster would get a version that no earlier stage runs; "" if it would not."""
    if not cluster.upgrade_to_by_step or not finished or UNPROVEN_VERSION.is_accepted(record.accepted):
        return ""
    if proven_version(cluster, running_text, finished):
        return ""
    running = versions.parse(running_text)
    if running and len(cluster.upgrade_to_by_step) > 1 and _steps_without_to(cluster):
        final_minor = max(_minor_after_each_step(cluster, running).values())
        return (
            f"its upgrade steps could install a {running.major}.{final_minor} release that no earlier stage runs; "
            f"if that is intended: {accept_flag(UNPROVEN_VERSION.name)}"
        )
    wanted = requested_version(cluster) or f"the version after {running_text}"
    return f"no earlier stage runs {wanted}; if that is intended: {accept_flag(UNPROVEN_VERSION.name)}"


def peer_choosing_patch(cluster: RolloutCluster, record: ClusterRecord, peers: Mapping[str, ClusterRecord]) -> str:
    """Return the peer whose unfinished run decides which patch release the cluster gets; "" if it need not wait."""
    if not cluster.upgrade_to_by_step or _has_patch_number(record.target_version) or record.is_claimed:
        return ""
    for name, peer in peers.items():
        is_in_progress = peer.is_claimed and not peer.finished
        if is_in_progress and peer.target_version.removeprefix("v") == record.target_version.removeprefix("v"):
            return name
    return ""


def with_attempt_and_version(cluster: RolloutCluster, record: ClusterRecord) -> RolloutCluster:
    """Return the cluster with its attempt, and with its exact version in place of a minor version."""
    pins = _version_pins(cluster, record.target_version)
    return replace(cluster, variables={**cluster.variables, **pins}, attempt=record.attempt)


def _version_pins(cluster: RolloutCluster, target: str) -> dict[str, str]:
    """Return the variables that make the playbook install `target`. `stepN.to` overrides the `to` of step N."""
    requested = requested_version(cluster)
    if not target or target == requested:
        return {}
    if requested:
        steps = [number for number, to in cluster.upgrade_to_by_step.items() if to == requested]
    else:
        # Without `to`, each upgrade goes one minor version further, so only the last one reaches the target.
        steps = list(cluster.upgrade_to_by_step)[-1:]
    return {f"step{number}.to": target for number in steps}

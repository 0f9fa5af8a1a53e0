"""Make sure that a cluster only gets what the finished clusters of a rollout have tried.

A version or a variable's value is "proven" if a cluster has finished the playbook with it.

In a cluster's record, `target_version` is the version that its run was to install. `version` and `kubelet` are those of
the API server and the oldest kubelet after the run.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace

from orchestrator.accepting import accept_flag, accepted_subjects
from orchestrator.commands.play.rollout.health import HealthSample
from orchestrator.commands.play.rollout.model import UNPROVEN_VERSION, VARIABLE_CHANGED, RolloutCluster, digest_of
from orchestrator.commands.play.rollout.record import ClusterRecord
from orchestrator.kube import versions
from orchestrator.kube.versions import Version

FinishedClusters = Sequence[tuple[RolloutCluster, ClusterRecord]]
OUTDATED = "its steps or variables have changed since its run"
_MINOR_VERSION = re.compile(r"v?\d+\.\d+")


def variable_digests(cluster: RolloutCluster, key: str) -> dict[str, str]:
    """Return what the record of a rollout keeps instead of the values, which may be secret."""
    return {name: digest_of(key, name, value) for name, value in cluster.environment.items()}


def oldest_kubelet(sample: HealthSample, created_by: float) -> Version | None:
    """Return the oldest kubelet, without later nodes: an autoscaler may still have an old image."""
    kubelets = (versions.parse(text) for text, created in sample.kubelets.items() if created <= created_by)
    return min(filter(None, kubelets), default=None)


def why_version_lost(cluster: RolloutCluster, record: ClusterRecord, sample: HealthSample) -> str:
    """Return why a finished cluster no longer runs the version that it was to prove; "" if it does."""
    server = versions.parse(sample.version)
    proven = versions.parse(record.version or record.target_version)
    # After an upgrade, a newer version is also not the one that was tried.
    must_be_equal = bool(cluster.upgrade_to_by_step and record.version)
    is_older = server and proven and server < proven
    is_different = server and proven and server != proven
    if is_older or (must_be_equal and is_different):
        return f"it runs {server}, not {record.version or record.target_version}"
    kubelet = oldest_kubelet(sample, record.version_at or 0.0)
    proven_kubelet = versions.parse(record.kubelet)
    if kubelet and proven_kubelet and kubelet < proven_kubelet:
        return f"a kubelet is back at {kubelet}"
    return ""


def why_variable_unproven(cluster: RolloutCluster, record: ClusterRecord, finished: FinishedClusters, key: str) -> str:
    """Return why an edit gives the cluster a value that no other has tried. Differences from the start are intended."""
    accepted = accepted_subjects(record.accepted, VARIABLE_CHANGED)
    if not finished:
        return ""
    for name, digest in variable_digests(cluster, key).items():
        if name in accepted:
            continue
        is_proven = any(other.environment.get(name) == cluster.environment[name] for other, _ in finished)
        if is_proven:
            continue
        original = record.first_variables.get(name)
        was_edited_here = digest != original
        # No finished cluster has this value now, so one that began with it has been edited since.
        was_edited_elsewhere = any(other.first_variables.get(name) == original for _, other in finished)
        if was_edited_here or was_edited_elsewhere:
            flag = accept_flag(VARIABLE_CHANGED, name)
            return f"no finished cluster has its value of `{name}`; if that is intended: {flag}"
    return ""


def requested_version(cluster: RolloutCluster) -> str:
    """Return the `to` of the last upgrade in the playbook; "" for the next minor version, or without an upgrade."""
    return cluster.upgrade_to_by_step[max(cluster.upgrade_to_by_step)] if cluster.upgrade_to_by_step else ""


def proven_version(cluster: RolloutCluster, current: str, finished: FinishedClusters) -> Version | None:
    """Return the exact version for the cluster's upgrade, as a finished cluster runs it; None if none fits."""
    proven = sorted(filter(None, (versions.parse(record.version) for _, record in finished)))
    requested = requested_version(cluster)
    wanted = versions.parse(requested)
    running = versions.parse(current)
    if not cluster.upgrade_to_by_step or running is None:
        return None
    if wanted and not _MINOR_VERSION.fullmatch(requested):  # an exact patch release
        return wanted if wanted in proven else None
    # Without `to`: the next minor version, or else the current one.
    minors = [wanted.minor] if wanted else [running.minor + 1, running.minor]
    for minor in minors:
        for version in proven:
            if version.minor == minor:
                # A cluster that already has a later patch release keeps it.
                is_same_minor = version.major_minor == running.major_minor
                return max(version, running) if is_same_minor else version
    return None


def why_version_unproven(
    cluster: RolloutCluster, record: ClusterRecord, current: str, finished: FinishedClusters
) -> str:
    """Return why the cluster would get a version that no earlier stage runs; "" if it would not."""
    if not cluster.upgrade_to_by_step or not finished or UNPROVEN_VERSION in record.accepted:
        return ""
    if proven_version(cluster, current, finished):
        return ""
    wanted = requested_version(cluster) or f"the version after {current}"
    return f"no earlier stage runs {wanted}; if that is intended: {accept_flag(UNPROVEN_VERSION)}"


def peer_choosing_patch(cluster: RolloutCluster, record: ClusterRecord, peers: Mapping[str, ClusterRecord]) -> str:
    """Return the peer whose unfinished run decides which patch release the cluster gets; "" if it need not wait."""
    is_exact = bool(record.target_version) and not _MINOR_VERSION.fullmatch(record.target_version)
    if not cluster.upgrade_to_by_step or is_exact or record.start_attempted:
        return ""
    for name, peer in peers.items():
        if (
            peer.start_attempted
            and not peer.finished
            and peer.target_version.removeprefix("v") == record.target_version.removeprefix("v")
        ):
            return name
    return ""


def for_run(cluster: RolloutCluster, record: ClusterRecord) -> RolloutCluster:
    """Return the cluster with its attempt, and with its exact version in place of a minor version."""
    requested = requested_version(cluster)
    if requested:
        steps = [number for number, to in cluster.upgrade_to_by_step.items() if to == requested]
    else:
        steps = list(cluster.upgrade_to_by_step)[
            -1:
        ]  # each upgrade goes one minor version further, so pin only the last
    needs_pin = record.target_version and record.target_version != requested
    pins = {f"step{number}.to": record.target_version for number in steps} if needs_pin else {}
    return replace(cluster, variables={**cluster.variables, **pins}, attempt=record.attempt)

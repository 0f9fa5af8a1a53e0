"""Find the pods that may still have an old CA or an old token in memory. Pure.

Programs often read their service account's `ca.crt` only at startup. So a CA replacement has to restart the pods that
started before it, or they lose access to the API when the old CA is removed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from orchestrator.cluster.facts.sections import Sections
from orchestrator.commands.certificates.facts import Phase


@dataclass(frozen=True, slots=True)
class StalePods:
    """Pods with service account credentials whose containers started before a given time."""

    workloads: tuple[str, ...]  # `NAMESPACE/KIND/NAME` of the workloads that a rollout restarts, in order
    without_rollout: tuple[str, ...]  # `NAMESPACE/NAME` of the pods that no rollout replaces


@dataclass(frozen=True, slots=True)
class TokenSecret:
    """A Secret for a service account token."""

    has_token: bool
    signing_key: str | None  # the ID of the key that signed it; None unless a replacement has renewed the token


def trusts_new_cas_since(phase_starts: Mapping[str, str]) -> str:
    """Return the time from which new containers trust the new CAs, or ""."""
    # Pods get the new CAs just before the phase SWITCH, which reissues the certificates. If the API is down, a
    # replacement skips that phase and starts at DROP, which removes the old CAs.
    return phase_starts.get(Phase.SWITCH) or phase_starts.get(Phase.DROP, "")


def find_stale_pods(answer: Sections, since: str, token_secrets: Collection[str]) -> StalePods:
    """Return the stale pods in an answer to `PODS`. `since` is in RFC 3339, and "" for all pods."""
    # Source: client-go `rest.InClusterConfig` reads ca.crt once; kubelets renew the files of running pods.
    workload_by_owner = _restartable_workloads(answer)
    now = answer["clock"][0].fields[0]
    workloads = set()
    without_rollout = []
    # shop|web-5d-x7|ReplicaSet/web-5d|CREATED|STARTED STARTED|token secret:ci
    for namespace, name, owner, created, container_starts, volumes in _rows(answer, "pods"):
        if not _mounts_token(namespace, volumes.split(), token_secrets):
            continue
        start_times = [_last_start(created, started, now) for started in container_starts.split()]
        if not any(_is_stale(start_time, since) for start_time in start_times):
            continue
        if workload := workload_by_owner.get(f"{namespace}/{owner}"):
            workloads.add(workload)
        else:
            without_rollout.append(f"{namespace}/{name}")
    return StalePods(tuple(sorted(workloads, key=_rollout_order)), tuple(without_rollout))


def _rows(answer: Sections, section: str) -> list[list[str]]:
    return [line.split("|") for line in answer.text(section).splitlines()]


def _restartable_workloads(answer: Sections) -> dict[str, str]:
    """Map each owner of pods to the workload whose rollout replaces those pods. Both are `NAMESPACE/KIND/NAME`."""
    # shop|Deployment/web|held, where `held` means paused, OnDelete or partitioned: a rollout would leave old pods.
    restartable = {
        f"{namespace}/{kind_and_name}" for namespace, kind_and_name, held in _rows(answer, "controllers") if not held
    }
    direct_owners = {workload: workload for workload in restartable}
    # shop|web-5d|Deployment/web
    deployment_by_replica_set = {
        f"{namespace}/ReplicaSet/{name}": f"{namespace}/{deployment}"
        for namespace, name, deployment in _rows(answer, "replicasets")
        if f"{namespace}/{deployment}" in restartable
    }
    return direct_owners | deployment_by_replica_set


def _rollout_order(workload: str) -> tuple[bool, bool, str]:
    """Sort DaemonSets (the network) first, then kube-system (DNS): other pods need them to become ready."""
    is_daemon_set = "/DaemonSet/" in workload
    is_system = workload.startswith("kube-system/")
    return not is_daemon_set, not is_system, workload


def _is_stale(start_time: str, since: str) -> bool:
    """Compare two UTC times in RFC 3339 as strings. An unknown start, "", sorts first, and so is stale."""
    return not since or start_time < since


def _mounts_token(namespace: str, volumes: Collection[str], token_secrets: Collection[str]) -> bool:
    """Return whether a pod has a service account token. Each volume is `token` (projected) or `secret:NAME`."""
    if "token" in volumes:
        return True
    return any(f"{namespace}/{volume.removeprefix('secret:')}" in token_secrets for volume in volumes)


def _last_start(created: str, started: str, now: str) -> str:
    """Return when a container last started; "" if that is not known.

    The node's clock may be behind, so the pod's creation time counts too. It may also be ahead, so future times
    are ignored.
    """
    return max((time for time in (created, started) if time <= now), default="")


def parse_tokens(answer: Sections) -> dict[str, TokenSecret]:
    """Parse the answer to `TOKENS`, by `NAMESPACE/NAME`."""
    secrets = {}
    for line in answer.text("tokens").splitlines():
        name, *words = line.split()  # NAMESPACE/NAME [filled] [SIGNING_KEY]
        signing_key = next((word for word in words if word != "filled"), None)
        secrets[name] = TokenSecret(has_token="filled" in words, signing_key=signing_key)
    return secrets

"""Find the pods that may still have an old CA or an old token in memory. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from orchestrator.cluster.facts.sections import Sections
from orchestrator.commands.certificates.facts import Phase


@dataclass(frozen=True, slots=True)
class StalePods:
    """Pods with service account credentials whose containers started before a given time."""

    controllers: tuple[str, ...]  # `NAMESPACE/KIND/NAME` of the workloads that a rollout restarts, in order
    without_rollout: tuple[str, ...]  # `NAMESPACE/NAME` of the pods that no rollout replaces


def trusts_new_cas_since(began: Mapping[str, str]) -> str:
    """Return the time from which new containers trust the new CAs, or "". `began` has the start of each phase."""
    return began.get(Phase.SWITCH) or began.get(Phase.DROP, "")  # a replacement without the API has no switch


def find_stale_pods(answer: Sections, since: str, token_secrets: Collection[str]) -> StalePods:
    """Return the stale pods in an answer to `PODS`. `since` is in RFC 3339, and "" for all pods."""
    # Source: client-go `rest.InClusterConfig` reads ca.crt once; kubelets renew the files of running pods.

    def rows(name: str) -> list[list[str]]:
        return [line.split("|") for line in answer.text(name).splitlines()]

    deployments = {f"{namespace}/ReplicaSet/{name}": owner for namespace, name, owner in rows("replicasets")}
    # A controller is `held` if a rollout would not replace all its pods: it is paused, OnDelete or partitioned.
    restartable = {f"{namespace}/{name}" for namespace, name, held in rows("controllers") if not held}
    clock = answer["clock"][0].fields[0]
    controllers = set()
    others = []
    for namespace, name, owner, created, started, volumes in rows("pods"):
        if not _mounts_token(namespace, volumes.split(), token_secrets):
            continue
        start_times = [_last_start(created, start, clock) for start in started.split()]
        stale_starts = [start for start in start_times if start < since] if since else start_times
        if not stale_starts:
            continue
        workload = deployments.get(f"{namespace}/{owner}", owner)
        controller = f"{namespace}/{workload}"
        if controller in restartable:
            controllers.add(controller)
        else:
            others.append(f"{namespace}/{name}")

    def order(controller: str) -> tuple[bool, bool, str]:
        """The network and DNS come first: other pods need them to become ready."""
        return "/DaemonSet/" not in controller, not controller.startswith("kube-system/"), controller

    return StalePods(tuple(sorted(controllers, key=order)), tuple(others))


def _mounts_token(namespace: str, volumes: Collection[str], token_secrets: Collection[str]) -> bool:
    """Return whether a pod has a service account token. Each volume is `token` (projected) or `secret:NAME`."""
    if "token" in volumes:
        return True
    return any(f"{namespace}/{volume.removeprefix('secret:')}" in token_secrets for volume in volumes)


def _last_start(created: str, started: str, clock: str) -> str:
    """Return when a container last started; "" if that is not known.

    The node's clock may be behind, so the pod's creation time counts too. Future times come from a fast clock.
    """
    return max((time for time in (created, started) if time <= clock), default="")


def parse_tokens(answer: Sections) -> dict[str, tuple[str, ...]]:
    """Parse the response to `TOKENS`: `NAMESPACE/NAME` -> `filled` if the Secret has a token, and its signing key."""
    return {name: tuple(fields) for name, *fields in map(str.split, answer.text("tokens").splitlines())}

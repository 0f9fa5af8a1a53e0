"""Schedules inside the cluster: a CronJob, and what its pods need."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePath
from typing import Any

from orchestrator.commands.schedule.expression import Expression
from orchestrator.commands.schedule.job import LOCK_WAIT_S, wait_flag
from orchestrator.commands.schedule.times import REBOOT, is_reboot, parse_times
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube import permissions
from orchestrator.kube.kubeconfig import SERVICE_ACCOUNT
from orchestrator.maintenance.automation.in_cluster.pod import (
    DNS_LABEL,
    DNS_SUBDOMAIN,
    FILES_DIRECTORY,
    IMAGE,
    PlaybookPod,
    PodSettings,
    claim_spec,
    pod_spec,
)
from orchestrator.messages import suggest
from orchestrator.messages.text import bare_node_name
from orchestrator.output.manifests import as_yaml

#: The Secret with `id_ed25519`, `known_hosts` and `config`, as in `~/.ssh`.
SSH_SECRET = "orchestrator-ssh"  # noqa: S105  the name of a Secret, not a secret
#: Source: Kubernetes `validation/cronjob.go`: a Job's name is that of its CronJob with 11 more characters, at most 63.
_MAX_NAME_LENGTH = 52
#: After this time the Job fails. Otherwise a pod that can never start would silently block all later Jobs.
_JOB_DEADLINE_S = 12 * 3600
#: Commands that would kill their own pod: they drain or stop every node, or replace the objects of the cluster.
_KILL_THEIR_POD: Mapping[tuple[str, ...], str] = {
    ("upgrade", "apply"): "drains every node, including the one that its pod runs on",
    ("upgrade", "finish"): "drains nodes, including the one that its pod runs on",
    ("os-upgrade",): "drains and reboots nodes, including the one that its pod runs on",
    ("node", "run"): "drains nodes, including the one that its pod runs on",
    ("reboot",): "reboots nodes, including the one that its pod runs on",
    ("upgrade", "rollback"): "drains the node that its pod may run on",
    ("etcd", "restore"): "replaces all objects in the cluster, including its own pod",
    ("cluster", "stop"): "stops every node, including the one that its pod runs on",
}
#: Commands that drain only the selected nodes, so their pod is safe on another one.
_DRAIN_SELECTED_NODES = (("drain",), ("node", "remove"))


@dataclass(frozen=True, slots=True)
class PodJob:
    """A playbook to run as a CronJob."""

    playbook: str  # the name of its file, without a directory
    text: str  # the contents of the file
    commands: tuple[tuple[str, ...], ...]  # the command line of each step
    variables: tuple[str, ...]  # `NAME=VALUE`, as for `--var`
    schedule: Expression  # when the playbook starts
    time_zone: str  # the zone of these times
    image: str  # the container image
    namespace: str  # the namespace of the CronJob
    cluster: tuple[str, str]  # the names of the context and of the cluster in the kubeconfig
    reaches_hosts: bool  # its commands connect to nodes by SSH
    secrets: tuple[str, ...] = ()  # Secrets whose keys become environment variables
    settings: PodSettings = field(default_factory=PodSettings)
    storage_class: str = ""  # for the PVC; "" for the cluster's default

    def __post_init__(self) -> None:
        """Refuse names that the API server would refuse."""
        if not IMAGE.fullmatch(self.image):
            remedy = "use an image reference, such as registry.example.com/orchestrator:1.0"
            raise BadUsage(f'invalid --image "{self.image}"', remedy=remedy)
        if not DNS_LABEL.fullmatch(self.namespace):
            remedy = "use up to 63 lower-case letters, digits and dashes"
            raise BadUsage(f'invalid --namespace "{self.namespace}"', remedy=remedy)
        if not all(map(DNS_SUBDOMAIN.fullmatch, self.secrets)):  # the error omits the value, which may be a secret
            remedy = f"to list the Secrets: {suggest.kubectl('get secrets -n', self.namespace)}"
            raise BadUsage("--secret expects the name of a Secret, not its value", remedy=remedy)

    @property
    def name(self) -> str:
        """The name of the objects. Source: Kubernetes, "Object Names and IDs": lower-case letters, digits and `-`."""
        stem = re.sub(r"[^a-z0-9]+", "-", PurePath(self.playbook).stem.lower())
        return stem[:_MAX_NAME_LENGTH].strip("-") or "playbook"


def cron_job_schedule(at: str) -> Expression:
    """Return `--at` as the one expression of a CronJob. Raise BadUsage if Kubernetes would run it at other times."""
    on_a_machine = f"or schedule it on a machine: {suggest.orchestrator('schedule install --help')}"
    if is_reboot(at):
        raise BadUsage(f"a CronJob cannot run at {REBOOT}", remedy=f"use a time, such as --at hourly, {on_a_machine}")
    expression, *others = parse_times(at)
    if others:
        hours = sorted({hour for each in (expression, *others) for hour in each.hours})
        same_minute = replace(expression, minute=str(expression.minutes[0]), hour=",".join(map(str, hours)))
        raise BadUsage(
            f'a CronJob cannot run at "{at}": it has one schedule, with the same minutes in each hour',
            remedy=f"use --at '{same_minute}', {on_a_machine}",
        )
    # Source: robfig/cron, `getRange` and `dayMatches`: unlike in cron, a star with a step does not count as a star.
    if "*" not in (expression.day, expression.weekday) and not expression.matches_either_day:
        raise BadUsage(
            f'a CronJob cannot run at "{at}": cron runs it if both day fields match, but Kubernetes if either does',
            remedy=f"for either, use --at '{expression.with_either_day()}', {on_a_machine}",
        )
    return expression


def manifests(job: PodJob) -> tuple[dict[str, Any], ...]:
    """Return the objects of a schedule, in the order in which they are created.

    The namespace is not among them: `kubectl delete -f` would delete everything in it.
    """
    for args in job.commands:
        _refuse_self_eviction(args)
    drained = _drained_nodes(job.commands)
    metadata = {"name": job.name, "namespace": job.namespace}
    return (
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata},
        *_roles(job),
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": _config_map_data(job)},
        {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": metadata,
            "spec": claim_spec(job.storage_class),
        },
        {
            "apiVersion": "batch/v1",
            "kind": "CronJob",
            "metadata": metadata,
            "spec": {
                "schedule": str(job.schedule),
                "timeZone": job.time_zone,
                "concurrencyPolicy": "Forbid",
                # Source: Kubernetes, "CronJob": over 100 starts must not be missed within this time.
                "startingDeadlineSeconds": 3600,
                "jobTemplate": {
                    "spec": {
                        "backoffLimit": 0,
                        "activeDeadlineSeconds": _JOB_DEADLINE_S,
                        "template": {"spec": _pod(job, drained)},
                    }
                },
            },
        },
    )


def _refuse_self_eviction(args: tuple[str, ...]) -> None:
    """Refuse a command that could kill the pod that runs it, on whichever node that is."""
    remedy = f"schedule it on a machine outside the cluster: {suggest.orchestrator('schedule install --help')}"
    if command := _matching_command(args, _KILL_THEIR_POD):
        raise Refused(f"`{' '.join(command)}` cannot run in the cluster: it {_KILL_THEIR_POD[command]}", remedy=remedy)
    command = _matching_command(args, _DRAIN_SELECTED_NODES)
    may_select_any_node = any(arg == "--all" or arg.startswith("--selector") for arg in args)
    if command and may_select_any_node:
        raise Refused(
            f"`{' '.join(command)}` with --all or a selector could evict its own pod",
            remedy=f"name the nodes, or {remedy}",
        )


def _drained_nodes(commands: Sequence[tuple[str, ...]]) -> tuple[str, ...]:
    """Return the nodes that the playbook drains. Its pod may run on none of them."""
    drained: list[str] = []
    for args in commands:
        if command := _matching_command(args, _DRAIN_SELECTED_NODES):
            # A playbook passes each option as one word, `--name=value`, so all other words are nodes.
            arguments = args[len(command) :]
            drained += [bare_node_name(word) for word in arguments if not word.startswith("--")]
    return tuple(dict.fromkeys(drained))


def _matching_command(args: tuple[str, ...], commands: Iterable[tuple[str, ...]]) -> tuple[str, ...] | None:
    return next((command for command in commands if args[: len(command)] == command), None)


def _roles(job: PodJob) -> Iterator[dict[str, Any]]:
    """Yield a role for each scope in which the playbook needs permissions, and its binding to the ServiceAccount."""
    wanted = permissions.of_playbook(job.commands)
    # The namespace is part of the name: the same playbook may run in two of them.
    name = f"orchestrator:{job.namespace}:{job.name}"
    for namespace in sorted({rule.namespace for rule in wanted}):
        kind = "Role" if namespace else "ClusterRole"
        metadata = {"name": name}
        if namespace:
            metadata["namespace"] = namespace
        api = "rbac.authorization.k8s.io"
        rules = permissions.policy_rules(rule for rule in wanted if rule.namespace == namespace)
        yield {"apiVersion": f"{api}/v1", "kind": kind, "metadata": metadata, "rules": rules}
        yield {
            "apiVersion": f"{api}/v1",
            "kind": f"{kind}Binding",
            "metadata": metadata,
            "roleRef": {"apiGroup": api, "kind": kind, "name": name},
            "subjects": [{"kind": "ServiceAccount", "name": job.name, "namespace": job.namespace}],
        }


def _config_map_data(job: PodJob) -> dict[str, str]:
    """Return the playbook, the settings, and a kubeconfig with the user's names for the context and the cluster."""
    context, cluster = job.cluster
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": context,
        "contexts": [{"name": context, "context": {"cluster": cluster, "user": job.name}}],
        "clusters": [
            {
                "name": cluster,
                "cluster": {
                    "server": "https://kubernetes.default.svc",
                    "certificate-authority": str(SERVICE_ACCOUNT / "ca.crt"),
                },
            }
        ],
        "users": [{"name": job.name, "user": {"tokenFile": str(SERVICE_ACCOUNT / "token")}}],
    }
    return {f"{job.name}.yaml": job.text, "kubeconfig": as_yaml(kubeconfig), **job.settings.files}


def _pod(job: PodJob, drained: Sequence[str]) -> dict[str, Any]:
    pod = PlaybookPod(
        image=job.image,
        arguments=[
            "play",
            f"{FILES_DIRECTORY}/{job.name}.yaml",
            *(f"--var={text}" for text in job.variables),
            wait_flag(LOCK_WAIT_S),
            "--yes",
        ],
        config_map=job.name,
        claim=job.name,
        environment=_environment(job),
        ssh_secret=SSH_SECRET if job.reaches_hosts else "",
        env_secrets=job.secrets,
        settings=job.settings,
    )
    scheduling = _avoid_nodes(drained) if drained else {}
    return {"serviceAccountName": job.name, **scheduling, **pod_spec(pod)}


def _environment(job: PodJob) -> dict[str, str]:
    """Return the variables of the container. Each pod has a new host name, so the owner of its runs is the CronJob."""
    return {
        "KUBECONFIG": f"{FILES_DIRECTORY}/kubeconfig",
        "TZ": job.time_zone,  # for a playbook's window
        "ORCHESTRATOR_OWNER": f"{job.namespace}/{job.name}",
    }


def _avoid_nodes(nodes: Sequence[str]) -> dict[str, Any]:
    """Keep the pod off these nodes. If no worker is left, it may run on a control plane node."""
    # Source: Kubernetes API, NodeSelectorTerm: `matchFields` accepts one value each.
    fields = [{"key": "metadata.name", "operator": "NotIn", "values": [node]} for node in nodes]
    terms = {"nodeSelectorTerms": [{"matchFields": fields}]}
    return {
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}},
        "tolerations": [
            {"key": f"node-role.kubernetes.io/{role}", "operator": "Exists"} for role in ("control-plane", "master")
        ],
    }

"""Permissions that commands have in common, and the RBAC roles that grant those of a command.

Each feature's `feature.py` lists what its commands need. A command also works without an `optional` permission.
A rule's `needed_for` is the flag, subcommand or environment variable that needs it; "" if the command always does.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from orchestrator.features import Rule, permissions


def rules(group: str, resource: str, verbs: str, *, optional: bool = False, **where: str) -> tuple[Rule, ...]:
    """Return a permission for each word of `verbs`. `where` sets its `namespace`, `name` or `needed_for`."""
    return tuple(Rule(group, resource, verb, optional=optional, **where) for verb in verbs.split())


def only_with(flag: str, *needed: Rule) -> tuple[Rule, ...]:
    """Return permissions that a command only needs with a flag or a subcommand."""
    return tuple(replace(rule, needed_for=flag) for rule in needed)


CONTROLLERS = (
    *rules("apps", "deployments", "list"),
    *rules("apps", "statefulsets", "list"),
    *rules("apps", "daemonsets", "list"),
    *rules("apps", "replicasets", "list"),
    *rules("batch", "jobs", "list"),
    *rules("", "replicationcontrollers", "list"),
)
KUBE_SYSTEM = "kube-system"
#: The Lease that is the run lock.
RUN_LOCK_NAME = "kube-orchestrator"
#: The Lease that stores the records: `orchestrator hold` requests, and the progress of rollouts.
RECORDS_NAME = "kube-orchestrator-records"
LEASE_KIND = ("coordination.k8s.io", "leases")
#: To hold the run lock, and to update the records. Source: RBAC cannot restrict `create` to a name.
LEASE = (
    *rules(*LEASE_KIND, "get watch update delete", namespace=KUBE_SYSTEM, name=RUN_LOCK_NAME),
    *rules(*LEASE_KIND, "create", namespace=KUBE_SYSTEM),
    *rules(*LEASE_KIND, "get update", namespace=KUBE_SYSTEM, name=RECORDS_NAME, optional=True),
)
#: For `hold`, `unhold` and `abandon`: to read the run lock, and to store the user's decision in the records.
HOLD_COMMANDS = (
    *rules(*LEASE_KIND, "get", namespace=KUBE_SYSTEM, name=RUN_LOCK_NAME),
    *rules(*LEASE_KIND, "get update", namespace=KUBE_SYSTEM, name=RECORDS_NAME),
    *rules(*LEASE_KIND, "create", namespace=KUBE_SYSTEM),
)
#: To cordon and uncordon nodes whose names are known.
SCHEDULING = (*rules("", "nodes", "get patch"), *LEASE)
#: To select the nodes of a new run. An existing run knows their names.
LIST_NODES = rules("", "nodes", "list")
#: To report a drain in the node's conditions.
CONDITIONS = rules("", "nodes/status", "patch", needed_for="KUBECTL_DRAIN_NODE_CONDITIONS", optional=True)
#: To quote why pods cannot start. Pod conditions cover most cases.
EVENTS = rules("", "events", "list", optional=True)
#: To forecast what happens to workloads, in addition to nodes, pods and PDBs.
FORECAST = (
    *(replace(rule, optional=True) for rule in CONTROLLERS),
    *rules("", "services", "list", optional=True),
    *rules("", "persistentvolumes", "list", optional=True),
    *rules("", "persistentvolumeclaims", "list", optional=True),
    *rules("", "namespaces", "list", optional=True),
    *rules("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "list", optional=True),
    *rules("admissionregistration.k8s.io", "validatingwebhookconfigurations", "list", optional=True),
    *rules("networking.k8s.io", "networkpolicies", "list", optional=True),
    *rules("", "configmaps", "get", namespace=KUBE_SYSTEM, name="cilium-config", optional=True),
    *rules("cilium.io", "ciliumnetworkpolicies", "list", optional=True),
    *rules("cilium.io", "ciliumclusterwidenetworkpolicies", "list", optional=True),
    *rules("cilium.io", "ciliumegressgatewaypolicies", "list", optional=True),
    *rules("cilium.io", "ciliumlocalredirectpolicies", "list", optional=True),
    *rules("cilium.io", "ciliumnodeconfigs", "list", optional=True),
    *rules("longhorn.io", "replicas", "list", optional=True),
    *rules("longhorn.io", "settings", "list", optional=True),
    *rules("", "configmaps", "get", namespace=KUBE_SYSTEM, name="cluster-autoscaler-status", optional=True),
)
_LIFECYCLE = "lifecycle.k8s.io"
_EVICTION_REQUESTS_FLAG = "--eviction-requests=auto"
#: To list EvictionRequests, read their progress from the Evictions, and delete the requests.
WITHDRAWAL = (
    *rules(_LIFECYCLE, "evictionrequests", "list delete", needed_for=_EVICTION_REQUESTS_FLAG),
    *rules(_LIFECYCLE, "evictions", "list", needed_for=_EVICTION_REQUESTS_FLAG),
)
#: To keep the watch cache of a large cluster up to date, and to record the availability of workloads.
WATCH_CACHE = (
    *(replace(rule, verb="watch", optional=True) for rule in CONTROLLERS),
    *rules("", "nodes", "watch", optional=True),
    *rules("", "services", "watch", optional=True),
    *rules("", "persistentvolumes", "watch", optional=True),
    *rules("", "persistentvolumeclaims", "watch", optional=True),
    *rules("", "namespaces", "watch", optional=True),
    *rules("networking.k8s.io", "networkpolicies", "watch", optional=True),
)
DRAIN = (
    *SCHEDULING,
    *CONDITIONS,
    *rules("", "pods", "list watch"),
    *rules("", "pods/eviction", "create"),
    *rules("", "pods", "delete", needed_for="--disable-eviction"),
    *rules("", "pods", "delete", needed_for="--interrupt"),
    *rules(_LIFECYCLE, "evictionrequests", "create", needed_for=_EVICTION_REQUESTS_FLAG),
    *WITHDRAWAL,
    *rules("apps", "daemonsets", "get"),
    *rules("policy", "poddisruptionbudgets", "list watch"),
    *EVENTS,
    *WATCH_CACHE,
)

#: To start new pods elsewhere before the old ones are evicted.
MOVES = (
    *rules("", "pods", "patch create", optional=True),  # `create` only for dry runs
    *rules("discovery.k8s.io", "endpointslices", "list", optional=True),
)


def with_forecast(*needed: Rule) -> tuple[Rule, ...]:
    """Add the permissions of the forecast to those of a command."""
    return tuple(dict.fromkeys((*needed, *FORECAST)))


#: For the built-in health checks. They are only needed in clusters that have these CRDs.
STORAGE_CHECKS = (
    *rules("ceph.rook.io", "cephclusters", "list", optional=True),
    *rules("longhorn.io", "volumes", "list", optional=True),
)
#: To find out whether storage can rebuild its replicas without a node.
STORAGE_LAYOUT = (
    *rules("ceph.rook.io", "cephblockpools", "list", optional=True),
    *rules("ceph.rook.io", "cephfilesystems", "list", optional=True),
    *rules("ceph.rook.io", "cephobjectstores", "list", optional=True),
    *rules("longhorn.io", "nodes", "list", optional=True),
)
#: To find a descheduler. Deployments are part of the forecast.
DESCHEDULER = rules("batch", "cronjobs", "list", optional=True)
#: Maintenance waits until these components have a leader.
LEADERS = ("kube-controller-manager", "kube-scheduler")
#: To check the leaders.
HEALTH = tuple(rule for name in LEADERS for rule in rules(*LEASE_KIND, "get", namespace=KUBE_SYSTEM, name=name))
#: To test nodes with a probe pod. Without these, the probe's result is "not checked".
PROBE_OBJECTS = (
    *rules("", "pods", "list create delete", namespace=KUBE_SYSTEM, optional=True),
    *rules("", "services", "list create delete", namespace=KUBE_SYSTEM, optional=True),
)
#: For the probes of a run: also to find NodePorts that should respond, and policies that may block a probe pod.
PROBE = (
    *PROBE_OBJECTS,
    *rules("", "services", "list", optional=True),
    *rules("discovery.k8s.io", "endpointslices", "list", optional=True),
    *rules("networking.k8s.io", "networkpolicies", "list", optional=True),
    *rules("cilium.io", "ciliumnetworkpolicies", "list", optional=True),
    *rules("cilium.io", "ciliumclusterwidenetworkpolicies", "list", optional=True),
)
#: To compare workloads with the run's baseline, for commands that do not read them anyway.
COMPARISON = tuple(replace(rule, optional=True) for rule in (*rules("", "pods", "list"), *CONTROLLERS))
#: To take nodes out of service one at a time, with health checks in between.
MAINTENANCE = with_forecast(
    *LIST_NODES,
    *DRAIN,
    *CONTROLLERS,
    *HEALTH,
    *rules(*LEASE_KIND, "get", namespace="kube-node-lease"),
    *rules("", "nodes/proxy", "get", optional=True),
    *MOVES,
    *STORAGE_CHECKS,
    *PROBE,
)
#: To read kubeadm's configuration.
KUBEADM = rules("", "configmaps", "get", namespace=KUBE_SYSTEM, name="kubeadm-config")


def of(commands: Iterable[str]) -> tuple[Rule, ...]:
    """Return the permissions of all `commands`, without duplicates."""
    return tuple(dict.fromkeys(rule for command in commands for rule in permissions()[command]))


def of_playbook(steps: Iterable[Sequence[str]]) -> tuple[Rule, ...]:
    """Return the permissions of a playbook: the run lock, and what its commands need with their flags.

    `steps` contains each step's command line, without the program name.
    """
    wanted = [rule for args in steps for rule in _of_command_line(args)]
    return tuple(dict.fromkeys((*LEASE, *wanted)))


def _of_command_line(args: Sequence[str]) -> list[Rule]:
    """Return the permissions that a command always needs, and those of the flags in `args`."""
    # `needed_for` may be `--flag` or `--flag=value`, so keep each argument in both forms.
    given = {*args, *(arg.partition("=")[0] for arg in args)}
    command = args[0]
    return [rule for rule in permissions().get(command, ()) if not rule.needed_for or rule.needed_for in given]


def manifests(command: str) -> list[dict[str, Any]]:
    """Return the roles that grant exactly the permissions of a command, such as `drain --disable-eviction`.

    `command` may only include flags and subcommands that need extra permissions. A ClusterRole comes first, then a Role
    for each namespace.
    """
    name, *flags_or_subcommands = command.split()
    wanted = _of_command_line([name, *flags_or_subcommands])
    if flags_or_subcommands:  # each of these changes the cluster, so it also needs the run lock
        wanted = list(dict.fromkeys((*LEASE, *wanted)))
    role = f"orchestrator-{re.sub('[^a-z]+', '-', command.lower())}"
    namespaces = sorted({rule.namespace for rule in wanted})
    return [_role(role, namespace, [r for r in wanted if r.namespace == namespace]) for namespace in namespaces]


def _role(name: str, namespace: str, wanted: Iterable[Rule]) -> dict[str, Any]:
    return {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "Role" if namespace else "ClusterRole",
        "metadata": {"name": name, "namespace": namespace} if namespace else {"name": name},
        "rules": policy_rules(wanted),
    }


#: The order in which Kubernetes roles usually list their verbs.
_VERB_ORDER = ("get", "list", "watch", "create", "update", "patch", "delete", "bind", "escalate")


class _Target(NamedTuple):
    """What a permission applies to."""

    group: str
    resource: str
    object_name: str


class _Grant(NamedTuple):
    """What resources must have in common to share an RBAC rule."""

    group: str
    object_name: str
    verbs: tuple[str, ...]


def policy_rules(wanted: Iterable[Rule]) -> list[dict[str, Any]]:
    """Return RBAC rules: group the verbs of a resource, then the resources with the same verbs."""
    verbs_by_target: dict[_Target, list[str]] = {}
    for rule in wanted:
        verbs_by_target.setdefault(_Target(rule.group, rule.resource, rule.name), []).append(rule.verb)
    resources_by_grant: dict[_Grant, list[str]] = {}
    for target, verbs in verbs_by_target.items():
        grant = _Grant(target.group, target.object_name, tuple(verbs))
        resources_by_grant.setdefault(grant, []).append(target.resource)
    return [_policy_rule(grant, resources) for grant, resources in resources_by_grant.items()]


def _policy_rule(grant: _Grant, resources: list[str]) -> dict[str, Any]:
    # Source: RBAC, "Referring to resources": `resourceNames` allows a `list` or `watch` with the field selector
    # `metadata.name`.
    rule = {"apiGroups": [grant.group], "resources": resources}
    if grant.object_name:
        rule["resourceNames"] = [grant.object_name]
    rule["verbs"] = sorted(set(grant.verbs), key=_VERB_ORDER.index)
    return rule

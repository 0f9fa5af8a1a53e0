"""The names, permissions and kinds of runs of `cluster stop` and `cluster start`."""

from orchestrator.features import Assumes, Command, Feature, Rule, RunKind, Verification
from orchestrator.kube import permissions as need


def _leases(verbs: str, *, optional: bool = False, **where: str) -> tuple[Rule, ...]:
    return need.rules(*need.LEASE_KIND, verbs, optional=optional, **where)


_READ_LEADER_LEASES = [Rule(*need.LEASE_KIND, "get", namespace=need.KUBE_SYSTEM, name=name) for name in need.LEADERS]

FEATURE = Feature(
    commands=(
        Command("cluster", "Shut down the whole cluster, and start it again", has_subcommands=True),
        Command("cluster stop", "Shut down the whole cluster gracefully", "commands.cluster.cli:stop"),
        Command(
            "cluster start", "Start a stopped cluster, and wait for its applications", "commands.cluster.cli:start"
        ),
    ),
    permissions={
        "cluster": (
            *need.LIST_NODES,
            *need.SCHEDULING,  # patch nodes, and hold the run's lock
            *need.CONTROLLERS,
            *need.EVENTS,
            *need.KUBEADM,
            *need.PROBE,  # test nodes with a probe pod
            *need.rules("", "pods", "get list patch delete"),
            *need.rules("", "pods", "create", optional=True),  # only for dry runs
            *need.rules("", "services", "list"),
            *need.rules("", "persistentvolumes", "list"),
            *need.rules("", "persistentvolumeclaims", "list", optional=True),
            *need.rules("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "list"),
            *need.rules("admissionregistration.k8s.io", "validatingwebhookconfigurations", "list"),
            *need.rules("", "configmaps", "get", namespace=need.KUBE_SYSTEM, name="cluster-autoscaler-status"),
            *_leases("get", namespace="kube-node-lease"),
            *_leases("patch", namespace=need.KUBE_SYSTEM, name="kube-controller-manager", optional=True),
            *_READ_LEADER_LEASES,
        )
    },
    runs={
        "cluster-stop": RunKind(
            assumes=Assumes.ALL_NODES,
            why_superseded="commands.cluster.command:why_superseded",
            cleanup="maintenance.backups.plan:undo",
            verification=Verification.BY_A_LATER_RUN,  # records the health and the probes for the start
            undo="commands.cluster.plan:undo",
            result="commands.cluster.cli:stop_result",
            undo_result="commands.cluster.cli:undo_result",
        ),
        "cluster-start": RunKind(
            assumes=Assumes.NOTHING,
            why_superseded="commands.cluster.command:why_superseded",
            verification=Verification.AFTER_A_REPAIR,  # checks the cluster at the end, but not beforehand
            starts_api=True,
            # The start has to restore the health that was recorded before this stop.
            find_baseline_run="commands.cluster.command:find_matching_stop",
            undo="",  # cannot be undone
            result="commands.cluster.cli:start_result",
        ),
    },
)

"""`cluster`."""

from orchestrator.features import Command, Feature, Run, Verification
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("cluster", "Shut down the whole cluster, and start it again", group=True),
        Command("cluster stop", "Shut down the whole cluster gracefully", "commands.cluster.cli:stop"),
        Command(
            "cluster start", "Start a stopped cluster, and wait for its applications", "commands.cluster.cli:start"
        ),
    ),
    permissions={
        "cluster": (
            *need.LIST_NODES,  # list nodes
            *need.SCHEDULING,  # patch nodes, and hold the run's lock
            *need.CONTROLLERS,
            *need.EVENTS,
            *need.KUBEADM,
            *need.PROBE,  # test nodes with a probe pod
            *need.rules("", "pods", "get list patch delete"),
            *need.rules("", "pods", "create", optional=True),  # only for dry runs
            *need.rules("", "services", "list"),
            *need.rules("", "persistentvolumes", "list"),
            *need.rules("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "list"),
            *need.rules("admissionregistration.k8s.io", "validatingwebhookconfigurations", "list"),
            *need.rules("", "configmaps", "get", namespace=need.NAMESPACE, name="cluster-autoscaler-status"),
            *need.rules(*need.LEASE_KIND, "get", namespace="kube-node-lease"),
            *need.rules(
                *need.LEASE_KIND, "patch", namespace=need.NAMESPACE, name="kube-controller-manager", optional=True
            ),
            *(
                rule
                for name in need.LEADERS
                for rule in need.rules(*need.LEASE_KIND, "get", namespace=need.NAMESPACE, name=name)
            ),
        )
    },
    runs={
        "cluster-stop": Run(
            verification=Verification.BY_A_LATER_RUN,  # only records the health that the start has to reach
            undo="commands.cluster.plan:undo",
            resume="commands.cluster.cli:resume",
            undo_result="commands.cluster.cli:undo_result",
        ),
        "cluster-start": Run(
            verification=Verification.AFTER_A_REPAIR,  # checks the cluster at the end, but not beforehand
            reverses="commands.cluster.command:stop_before",  # finds the stop that recorded this health
            undo="",  # cannot be undone
            resume="commands.cluster.cli:resume",
            result="commands.cluster.cli:result",
        ),
    },
)

"""`cluster stop` and `cluster start`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools
from orchestrator.kube import permissions as need


def _actions(tools: Tools) -> Actions:
    from orchestrator.commands.cluster import api_steps, host_steps

    api_probe = api_steps.ApiProbe(tools.clock)
    return (
        host_steps.WriteRecord(),
        api_steps.TaintNodes(),
        api_steps.DeletePods(tools.clock),
        host_steps.Halt(),
        api_steps.Resign(),
        host_steps.Unmount(),
        host_steps.Flush(),
        host_steps.Wake(),
        host_steps.AwaitServer(),
        api_steps.AwaitNodes(tools.clock, api_probe),
        api_steps.Admit(api_probe),
        api_steps.UntaintNodes(api_probe),
        api_steps.AwaitApplications(api_probe),
        host_steps.ForgetRecord(),
    )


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
            *need.FINDING,
            *need.SCHEDULING,
            *need.CONTROLLERS,
            *need.EVENTS,
            *need.KUBEADM,
            *need.rules("", "pods", "get list patch delete"),
            *need.rules("", "pods", "create", optional=True),  # only for dry runs
            *need.rules("", "services", "list"),
            *need.rules("", "persistentvolumes", "list"),
            *need.rules("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "list"),
            *need.rules("admissionregistration.k8s.io", "validatingwebhookconfigurations", "list"),
            *need.rules("", "configmaps", "get", namespace=need.NAMESPACE, name="cluster-autoscaler-status"),
            *need.rules(*need.LEASE_KIND, "get", namespace="kube-node-lease"),
            *need.rules(*need.LEASE_KIND, "patch", namespace=need.NAMESPACE, name=need.LEADERS[0], optional=True),
            *(
                r
                for name in need.LEADERS
                for r in need.rules(*need.LEASE_KIND, "get", namespace=need.NAMESPACE, name=name)
            ),
        )
    },
    steps={
        "power.record": "record the cluster's state",
        "power.taint": "taint all nodes",
        "power.delete": "delete the pods of stage",
        "power.halt": "stop",
        "power.resign": "release the leader lease",
        "power.unmount": "unmount volumes",
        "power.flush": "sync disks",
        "power.wake": "start",
        "power.server": "wait for the API server",
        "power.nodes": "wait for the nodes",
        "power.admit": "start the applications of stage",
        "power.untaint": "remove the taint",
        "power.applications": "wait for all applications",
        "power.forget": "remove the record",
    },
    doing={
        "power.taint": "tainting the nodes of the",
        "power.delete": "deleting pods of the",
        "power.halt": "stopping pods and services on",
        "power.unmount": "unmounting volumes on",
        "power.wake": "starting services on",
        "power.server": "waiting for the API server of",
        "power.nodes": "waiting for the nodes of the",
        "power.admit": "starting applications of the",
        "power.applications": "waiting for the applications of the",
    },
    marked=frozenset({"power.delete", "power.halt", "power.wake", "power.admit"}),
    quick=frozenset(
        {"power.record", "power.taint", "power.resign", "power.wake", "power.untaint", "power.forget", "power.flush"}
    ),
    actions=_actions,
    runs={
        "cluster-stop": Run(
            undo="commands.cluster.plan:undo",
            resume="commands.cluster.cli:resume",
            undo_result="commands.cluster.cli:undo_result",
        ),
        "cluster-start": Run(undo="", resume="commands.cluster.cli:resume", result="commands.cluster.cli:result"),
    },
)

"""`cluster stop` and `cluster start`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools
from orchestrator.kube import permissions as need


def _actions(tools: Tools) -> Actions:
    from orchestrator.power import api_steps, host_steps

    silence = api_steps.ApiSilence(tools.clock)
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
        api_steps.AwaitNodes(tools.clock, silence),
        api_steps.Admit(silence),
        api_steps.UntaintNodes(silence),
        api_steps.AwaitApplications(silence),
        host_steps.ForgetRecord(),
    )


FEATURE = Feature(
    commands=(
        Command("cluster", "Stop the whole cluster, and start it again", group=True),
        Command("cluster stop", "Stop applications, nodes and etcd, in order", "power.cli:stop"),
        Command("cluster start", "Start a stopped cluster, and wait for it", "power.cli:start"),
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
        "power.record": "note what runs",
        "power.taint": "keep new pods off all nodes",
        "power.delete": "delete the pods of",
        "power.halt": "stop",
        "power.resign": "give the controllers' lease back",
        "power.unmount": "unmount volumes",
        "power.flush": "write all to the disks",
        "power.wake": "start",
        "power.server": "wait for the API server",
        "power.nodes": "wait for the nodes",
        "power.admit": "let start",
        "power.untaint": "open the nodes to all pods",
        "power.applications": "wait for all applications",
        "power.forget": "remove the note",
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
        "cluster-stop": Run(undo="power.plan:undo", resume="power.cli:resume", released="power.cli:released"),
        "cluster-start": Run(undo="", resume="power.cli:resume", result="power.cli:result"),
    },
)

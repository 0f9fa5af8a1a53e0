"""`node`."""

from orchestrator.features import DRAIN_CHECKS, HOST_CHECKS, Assumes, Command, Feature, Holding, RunKind, Verification
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("node", "Add, remove and run commands on nodes", has_subcommands=True),
        Command("node add", "Join fresh hosts to the cluster", "commands.node.add.cli:add"),
        Command(
            "node remove",
            "Permanently remove nodes from the cluster",
            "commands.node.remove.cli:remove",
            checks=(
                *DRAIN_CHECKS,
                "maintenance.health.custom.preflight",
                "maintenance.nodes.membership.remove.command",
                "maintenance.nodes.membership.remove.replicas",
            ),
        ),
        Command(
            "node run",
            "Drain nodes and run a command on each host",
            "commands.node.run.cli:run",
            checks=(*HOST_CHECKS, "maintenance.nodes.updates.host_command"),
        ),
        Command("node lost", "Move pods and volumes off a dead machine", "commands.node.lost.cli:lost"),
        Command("node found", "Return a lost node to service", "commands.node.lost.cli:found"),
    ),
    permissions={
        "node": need.with_forecast(
            *need.LIST_NODES,  # to list nodes
            *(rule for rule in need.DRAIN if rule.needed_for != "--disable-eviction"),  # `node` does not have that flag
            *need.MOVES,  # to start new pods before the old ones are evicted
            *need.rules("", "nodes", "delete"),
            *need.rules("", "nodes/proxy", "get"),
            *need.CONTROLLERS,
            *need.rules(*need.LEASE_KIND, "get", namespace="kube-node-lease"),
            *need.KUBEADM,
            *need.STORAGE_CHECKS,
            *need.STORAGE_LAYOUT,
            *need.DESCHEDULER,
            *need.PROBE,  # to test nodes with a probe pod
            *need.only_with("run", *need.HEALTH),  # only `node run` checks the leader Leases
        )
    },
    runs={
        "node-add": RunKind(
            assumes=Assumes.HOSTS | Assumes.NO_NEWER_VERSION,
            cleanup="maintenance.nodes.membership.add.plan:cleanup",
            holding=Holding.BY_NAME,  # `hold` only pauses it if this very run was held
            verification=Verification.EACH_NODE,  # check the whole cluster after each node
            undo="maintenance.nodes.membership.add.plan:undo",
            result="commands.node.add.cli:resumed_result",
        ),
        "node-remove": RunKind(
            holding=Holding.WITH_CLUSTER,  # a `hold` of the cluster pauses it, even if it starts later
            verification=Verification.EACH_NODE,  # check the whole cluster after each node
            undo="maintenance.nodes.membership.remove.plan:undo",
            cleanup="maintenance.nodes.membership.replace.plan:cleanup",
            prompt_suffix=" permanently",
            result="commands.node.remove.cli:resumed_result",
            precheck="maintenance.drain.forecast.command:precheck",
        ),
        "node-run": RunKind(
            assumes=Assumes.HOSTS,
            repeated_by_command=True,
            cleanup="maintenance.nodes.updates.plan:undo_command",
            holding=Holding.WITH_CLUSTER,  # a `hold` of the cluster pauses it, even if it starts later
            verification=Verification.EACH_NODE,  # check the whole cluster after each node
            undo="maintenance.nodes.updates.plan:undo_command",
            takes_nodes_out_of_service=True,
            result="cli.host_maintenance:resumed_result",
            precheck="maintenance.drain.forecast.command:precheck",
        ),
        "node-lost": RunKind(
            cleanup="commands.node.lost.plan:undo",
            undo="commands.node.lost.plan:undo",
            prompt_suffix=", and start its pods on other nodes",
            precheck="maintenance.drain.forecast.command:precheck_node_loss",
        ),
    },
)

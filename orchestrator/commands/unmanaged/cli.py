"""`unmanaged`."""

from __future__ import annotations

from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import READ_ONLY_RETRY_TIMEOUT_S, Common
from orchestrator.cli.output import show
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.unmanaged import output
from orchestrator.commands.unmanaged.command import unmanaged_pods


@command("orchestrator unmanaged", "orchestrator unmanaged node-1 node-2", "orchestrator unmanaged -l zone=a -o wide")
def unmanaged(*, selection: NodeSelection, common: Common) -> None:
    """List pods that no controller would recreate.

    For each pod, it shows the effect of `drain --ignore-daemonsets` and of losing the node. By default, all nodes are
    checked.
    """
    selection.check(required=False)
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S, dry_run=DryRun.CLIENT)
    is_limited = selection.by_name or selection.selector or selection.skip_nodes
    nodes = selection.resolve(app) if is_limited else ()  # empty means all nodes
    result = unmanaged_pods(app, nodes)
    show(common.output, output.document(result), output.text(result, wide=common.wide))

"""Wrap up a renewal or a CA replacement: what its run has done, and what is left to do."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from orchestrator.cli import perform
from orchestrator.cli.result_lines import dry_run_found_work
from orchestrator.cluster.inventory import save_nodes
from orchestrator.commands.certificates import hints, hosts
from orchestrator.commands.certificates.clients import describe_not_restarted
from orchestrator.commands.certificates.cluster_steps import RestartPods
from orchestrator.commands.certificates.facts import BACKUP_DIRECTORY
from orchestrator.commands.certificates.replacement import REPAIR_ONLY_PHASES
from orchestrator.commands.certificates.steps import BeginPhase, FinishReplacement, RestartComponents, WriteFiles
from orchestrator.engine import journal, runs
from orchestrator.engine.plan import Plan, recorded
from orchestrator.errors import OrchestratorError
from orchestrator.kube.session import connect
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed
from orchestrator.operations import App, RunOutcome
from orchestrator.output.text import count

#: In a run's metadata: the workloads and pods that it does not restart, each with the reason.
NOT_RESTARTED = "not_restarted"


def has_run(outcome: RunOutcome) -> bool:
    """Return whether the plan was executed. A dry run, or a plan with nothing to do, gets no run ID."""
    return bool(outcome.run)


def needs_another_run(outcome: RunOutcome) -> bool:
    """Return whether the run only installed the new CAs on hosts, so that other nodes or the pods are left."""
    phases = {step.params.phase for step in outcome.plan.steps_of(BeginPhase.Params)}
    return phases == set(REPAIR_ONLY_PHASES)


def ca_node_of(plan: Plan) -> str:
    """Return the control plane node whose CAs the plan uses. Each of its restarts records that."""
    first_restart = next(plan.steps_of(RestartComponents.Params))
    return first_restart.params.source


def finish_renewal(app: App, outcomes: Sequence[RunOutcome]) -> str:
    """Save the node list, and return the result of a renewal, which can take two runs."""
    nodes = [step.node for outcome in outcomes for step in outcome.plan.steps_of(WriteFiles.Params)]
    if dry_run_found_work(outcomes[0]):
        return "\n".join(f"node/{node} would be renewed{perform.result_suffix(app)}" for node in nodes)
    if not has_run(outcomes[0]):
        return "No certificate needs to be renewed."
    took = elapsed(sum(outcome.took_s for outcome in outcomes))
    lines = [f"node/{node} renewed" for node in nodes]
    lines.append(f"Renewed the certificates on {count(len(nodes), 'node')} in {took}.")
    next_steps = wrap_up_run(app, outcomes[0])
    return "\n".join([*lines, next_steps])


def wrap_up_run(app: App, outcome: RunOutcome) -> str:
    """Save the node list, and return the last lines of a run, with what is left to do; "" if nothing restarted."""
    restarts_components = any(outcome.plan.steps_of(RestartComponents.Params))
    if not has_run(outcome) or not restarts_components:
        return ""
    _refresh_saved_nodes(app, ca_node_of(outcome.plan))
    return _describe_result(outcome)


def _refresh_saved_nodes(app: App, control_plane: str) -> None:
    """Save the node list if possible. The run has succeeded either way."""
    with contextlib.suppress(OrchestratorError):
        if nodes := hosts.list_nodes(app, control_plane):
            # Connect again: the saved list is keyed by the kubeconfig's CA, which may be new.
            session = connect(app.settings.kubeconfig, app.settings.context)
            save_nodes(session, nodes)


def _describe_result(outcome: RunOutcome) -> str:
    took = elapsed(outcome.took_s)
    old_files = f"Old files: {BACKUP_DIRECTORY}/certificates-* on each node"
    is_replacement = any(outcome.plan.steps_of(BeginPhase.Params))
    finished_replacement = any(outcome.plan.steps_of(FinishReplacement.Params))
    if finished_replacement:
        lines = [
            *_describe_not_restarted(outcome, old_is_trusted=False),
            f"Replaced the CAs in {took}. The old CAs are no longer trusted.",
            old_files,
            f"Earlier backups use the old CAs. To take a new one: {suggest.orchestrator('etcd backup')}",
        ]
    elif needs_another_run(outcome):
        lines = [old_files, "The API is back. To continue with the other nodes and the pods:", str(hints.replace_ca())]
    elif is_replacement:  # paused by --keep-old
        lines = [
            *_describe_not_restarted(outcome, old_is_trusted=True),
            f"Switched to the new CAs in {took}. The old CAs are still trusted.",
            old_files,
            "Distribute new kubeconfigs, then remove the old CAs with:",
            str(hints.replace_ca()),
        ]
    else:  # a renewal
        lines = [old_files, f"To see the new expiry dates: {suggest.orchestrator('certificates')}"]
    return "\n".join(lines)


def _describe_not_restarted(outcome: RunOutcome, *, old_is_trusted: bool) -> list[str]:
    """Return the lines about the pods that a replacement has not restarted, if there are any."""
    run = journal.read(runs.directory(outcome.run))
    reasons: dict[str, str] = run.meta.get(NOT_RESTARTED, {})
    for step in outcome.plan.steps_of(RestartPods.Params):  # the step has a newer list of pods than the plan
        facts = recorded(run.history, step.id, RestartPods.Facts)
        if facts and facts.not_restarted is not None:
            reasons = {name: reasons.get(name, "started after the run was planned") for name in facts.not_restarted}
    return [f"warning: {describe_not_restarted(reasons, old_is_trusted=old_is_trusted)}", ""] if reasons else []

"""`orchestrator resources restore`."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import create_app, has_terminal, split_commas
from orchestrator.cli.declare import command
from orchestrator.cli.options import PARTIAL, Common, ExcludedKinds, From, Identity, Kinds, Namespaces
from orchestrator.cli.output import warn, write_stderr
from orchestrator.cli.result_lines import ResultDetails
from orchestrator.commands.resources.repository import open_export
from orchestrator.commands.resources.restore import command as restores
from orchestrator.commands.resources.restore import output as texts
from orchestrator.commands.resources.restore.options import Existing, ResourceRestoreOptions
from orchestrator.commands.resources.restore.records import Records, Result
from orchestrator.commands.resources.restore.selection import RestoreSelection
from orchestrator.commands.resources.restore.steps import FinishRestore
from orchestrator.errors import BadUsage
from orchestrator.maintenance.backups.store.encryption import decryptor
from orchestrator.messages import suggest
from orchestrator.operations import App, RunOutcome


@command(
    "orchestrator resources restore prod -n shop --dry-run",
    "orchestrator resources restore prod -n shop --rename shop=shop-copy",
    "orchestrator resources restore last --kind configmaps --existing update",
    ssh=True,
    makes_changes=True,
    exits={
        PARTIAL: "Some objects could not be restored",
        20: "The API server would reject some objects; nothing was changed",
        40: "A stored export is damaged or unreadable",
    },
)
def restore(
    source: Annotated[
        str,
        typer.Argument(
            metavar="SOURCE", help="An export, a file or directory of manifests, a stored export's name, or `last`."
        ),
    ],
    namespace: Namespaces = None,
    kind: Kinds = None,
    exclude: ExcludedKinds = None,
    everything: Annotated[
        bool, typer.Option("--all", help="Also restore kube-system, cluster-wide roles, webhooks and aggregated APIs.")
    ] = False,
    rename: Annotated[
        list[str] | None,
        typer.Option("--rename", metavar="OLD=NEW", help="Restore a namespace under another name. Can be repeated."),
    ] = None,
    existing: Annotated[
        Existing,
        typer.Option(
            "--existing", metavar="ACTION", help="What to do with existing objects: skip, update or recreate."
        ),
    ] = Existing.SKIP,
    skip_rejected: Annotated[
        bool, typer.Option("--skip-rejected", help="Restore the rest if the API server would reject some objects.")
    ] = False,
    identity: Identity = None,
    destinations: From = None,
    *,
    common: Common,
) -> None:
    """Restore the objects from an export into the cluster.

    The API server validates every object before the first one is created. Existing objects are left unchanged unless
    you pass --existing.
    """
    selection = RestoreSelection(split_commas(namespace), split_commas(kind), split_commas(exclude), everything)
    new_names = _parse_renames(split_commas(rename))
    app = create_app(common)
    with ExitStack() as stack:
        with open_export(app, source, destinations or (), identity or ()) as path:
            options = ResourceRestoreOptions(
                source=path,
                source_name=source,
                selection=selection,
                namespace_renames=new_names,
                existing=existing,
                skip_rejected=skip_rejected,
                decrypt=decryptor(path, identity) if identity else None,
            )
            if has_terminal():  # thousands of objects take a while
                write_stderr("Validating the objects with the API server...\n")
            records = stack.enter_context(restores.new_records(app))
            prepared = restores.prepare(app, options, records)
        for note in prepared.notes:
            warn(note)

        summary = texts.summary(prepared.plan, app.cluster_label)
        # The local copies of the objects are deleted if no run starts. A failed run keeps them for `resume`.
        outcome = perform.run_plan_or_clean_up(
            app, prepared.plan, on_not_started=records.clear, on_failure=lambda _: None, summary=summary
        )

    # If no run started, as in a dry run, the only results are those of the preparation.
    json_fields, text, exit_code = run_result(app, outcome) if outcome.run else _summarize(prepared.results)
    if exit_code == PARTIAL:
        json_outcome, node_verb = "restored in part", "partly restored"  # scripts rely on the JSON wording
    else:
        json_outcome, node_verb = "restored", ""  # the text uses the same word
    perform.finish(app, outcome, common.output, json_outcome, json_fields=json_fields, footer=text, node_verb=node_verb)
    if exit_code:
        raise typer.Exit(exit_code)


def run_result(app: App, outcome: RunOutcome, *, shown: bool = True) -> ResultDetails:
    """Return what a run adds to its result. `orchestrator resume` calls this too; see feature.py."""
    del shown  # the results are read even if they are not shown, because they decide the exit code
    finish = next(outcome.plan.steps_of(FinishRestore.Params))
    plan_name = finish.params.plan
    return _summarize(Records(app.reader, plan_name).results())


def _summarize(results: Sequence[Result]) -> ResultDetails:
    failed = any(result.outcome == "failed" for result in results)
    return ResultDetails({"resources": texts.documents(results)}, texts.text(results), PARTIAL if failed else 0)


def undo_result(app: App, outcome: RunOutcome) -> tuple[str, str]:
    """Return the JSON outcome and the text for `orchestrator undo`: what remains, and how to delete it."""
    steps = [preview.step for preview in outcome.previews]
    if not steps:
        return "ended", ""
    text = f"The run is closed{perform.result_suffix(app)}. The objects that it restored remain in the cluster."
    discard_copies = steps[0]  # the only step of the undo
    if new_namespaces := discard_copies.params.created:
        delete = suggest.kubectl("delete namespace", *new_namespaces)
        text += f"\nTo delete the namespaces that it created, with everything in them: {delete}"
    return "ended", text


def _parse_renames(pairs: tuple[str, ...]) -> dict[str, str]:
    new_names: dict[str, str] = {}
    for pair in pairs:
        old, _, new = pair.partition("=")
        if not old or not new:
            raise BadUsage(
                f'invalid --rename "{pair}": expected OLD=NEW', remedy="for example, --rename shop=shop-copy"
            )
        if new_names.setdefault(old, new) != new:
            raise BadUsage(
                f"--rename: {old} has two new names, {new_names[old]} and {new}", remedy="use only one of them"
            )
    return new_names

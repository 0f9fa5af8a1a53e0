"""Shell completion. Errors are ignored, because they would garble the line that is being typed.

An option names one of these functions as its `autocompletion`. Whatever they import, they import when they are called.
"""

from __future__ import annotations

import contextlib
import inspect
import json
import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer.main import get_command

from orchestrator.cli import command_index
from orchestrator.local.paths import exists, replace_file, user_directory
lazy from orchestrator.cluster.connection import Connection, ConnectionSettings
lazy from orchestrator.engine import runs
lazy from orchestrator.engine.events import NullSink
lazy from orchestrator.kube import kubeconfig
lazy from orchestrator.kube.kubeconfig import files
lazy from orchestrator.maintenance.declared_checks import acceptable_checks

if TYPE_CHECKING:
    from orchestrator.cluster.protocols import ClusterReader

Completer = Callable[..., list[str]]

#: A completion that takes longer is worse than none.
RETRY_TIMEOUT_S = 2.0
#: How long the names from a cluster are reused, as long as one of them matches what is being typed.
CACHE_S = 600.0


def stand_in(name: str) -> Any:
    """Return a Click command with the parameters of a command, for completion only."""
    command = command_index.find(name)
    parameters = [_stand_in_parameter(*each) for each in enumerate(command.parameters if command else ())]

    def function(**_values: Any) -> None:
        """Do nothing."""

    set_parameters(function, parameters)
    app = typer.Typer(add_completion=False, rich_markup_mode=None)
    app.command(context_settings={"default_map": {"help": False}, "ignore_unknown_options": True})(function)
    click_command: Any = get_command(app)
    for parameter in click_command.params:  # validating values would import pydantic, and double the time
        parameter.process_value = lambda _context, value: value
    return click_command


def set_parameters(function: Callable[..., None], parameters: list[inspect.Parameter]) -> None:
    """Make a function that accepts `**values` look as if it were written with these parameters.

    Typer may read either the signature or the type hints, so both come from the same list. `functools.wraps` would
    expose the hints of the wrapped function, in which a dataclass can have the same name as an option.
    """
    function.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]  # see PEP 362
    function.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}


def _stand_in_parameter(number: int, parameter: command_index.Parameter) -> inspect.Parameter:
    def complete(ctx: typer.Context, incomplete: str) -> list[str]:
        looked_up = LOOKUPS[parameter.completer](ctx, incomplete) if parameter.completer else []
        return [*parameter.values, *looked_up]

    name = f"argument_{number}"
    settings: dict[str, Any] = {"help": parameter.text, "hidden": not parameter.heading, "autocompletion": complete}
    declaration = typer.Argument(**settings)
    if parameter.names:
        name = parameter.names[0].removeprefix("--").replace("-", "_")
        name = name if name in ("kubeconfig", "context") else f"option_{number}"
        declaration = typer.Option(*parameter.names, **settings)
    value_type = (list[str] if parameter.repeatable else str) if parameter.takes_value else bool
    annotation = Annotated[value_type | None, declaration]  # type: ignore[valid-type]  # built at run time
    return inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation)


def one_of(*values: str) -> Completer:
    """Return a completer for these values. An option whose type is an enum needs none."""

    def complete(incomplete: str) -> list[str]:
        return [value for value in values if value.startswith(incomplete)]

    return complete


def complete_checks(ctx: typer.Context) -> list[str]:
    """List the checks that a command's `--accept` can override; as `NAME=` if one takes a subject."""
    command = ctx.command_path.removeprefix(ctx.find_root().command_path).strip()
    return [check.name + ("=" if check.subject else "") for check in acceptable_checks(command)]


def complete_nodes(ctx: typer.Context, incomplete: str) -> list[str]:
    """List the nodes, also as `node/NAME`."""
    prefix = "node/" if incomplete.startswith("node/") else ""
    names = _from_cluster(ctx, "nodes", incomplete.removeprefix(prefix), lambda api: (n.name for n in api.nodes()))
    return [prefix + name for name in names]


def complete_namespaces(ctx: typer.Context, incomplete: str) -> list[str]:
    """List the namespaces."""
    return _from_cluster(ctx, "namespaces", incomplete, lambda api: api.namespaces())


def complete_workloads(ctx: typer.Context, incomplete: str) -> list[str]:
    """List the Deployments and StatefulSets, as `NAMESPACE/NAME`."""

    def read(api: ClusterReader) -> Iterable[str]:
        kinds = ("Deployment", "StatefulSet")
        return (f"{each.namespace}/{each.name}" for each in api.workloads() if each.kind in kinds)

    return _from_cluster(ctx, "workloads", incomplete, read)


def complete_contexts(ctx: typer.Context, incomplete: str) -> list[str]:
    """List the contexts."""
    return _matching(incomplete, lambda: kubeconfig.contexts(ctx.params.get("kubeconfig")))


def complete_runs(ctx: typer.Context, incomplete: str) -> list[str]:
    """List `last` and the IDs of the runs, newest first."""
    del ctx
    return _matching(incomplete, lambda: ["last", *(run.id for run in runs.listing())])


#: The completers that run when the user presses TAB. The results of all others are stored in the index.
LOOKUPS: dict[str, Completer] = {
    each.__name__: each
    for each in (complete_nodes, complete_namespaces, complete_workloads, complete_contexts, complete_runs)
}


def _from_cluster(
    ctx: typer.Context, kind: str, incomplete: str, read: Callable[[ClusterReader], Iterable[str]]
) -> list[str]:
    """Return the names that begin with `incomplete`: from the cache if it has any, and otherwise from the cluster."""
    kubeconfig, context = ctx.params.get("kubeconfig"), ctx.params.get("context")

    def cached() -> list[str]:
        file = _cache_file(kind)
        entry = json.loads(file.read_bytes())
        is_recent = 0 <= time.time() - file.stat().st_mtime < CACHE_S
        return list(entry["names"]) if is_recent and entry["cluster"] == _cluster_key(kubeconfig, context) else []

    def current() -> list[str]:
        settings = ConnectionSettings(kubeconfig, context, retry_timeout_s=RETRY_TIMEOUT_S)
        names = list(read(Connection(settings, NullSink()).read_client))
        with contextlib.suppress(OSError, RuntimeError):  # there is no writable home
            file = _cache_file(kind)
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            replace_file(file, json.dumps({"cluster": _cluster_key(kubeconfig, context), "names": names}).encode())
        return names

    return _matching(incomplete, cached) or _matching(incomplete, current)


def _cache_file(kind: str) -> Path:
    return user_directory("XDG_CACHE_HOME", ".cache") / f"completion-{kind}.json"


def _cluster_key(kubeconfig: str | None, context: str | None) -> str:
    """Identify the cluster without parsing a kubeconfig. Switching the current context changes a file."""
    versions = [(os.path.realpath(path), path.stat().st_mtime_ns) for path in files(kubeconfig) if exists(path)]
    return repr((versions, context))


def _matching(incomplete: str, list_names: Callable[[], Iterable[str]]) -> list[str]:
    """Return the names that begin with `incomplete`; none after an error."""
    try:
        return [name for name in list_names() if name.startswith(incomplete)]
    except Exception:  # noqa: BLE001  such as an invalid kubeconfig, or an unreadable home
        return []

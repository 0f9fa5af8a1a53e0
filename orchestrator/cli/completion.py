"""Shell completion of names. Errors are ignored, because they would garble the line that is being typed."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path

from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.engine import runs
from orchestrator.engine.events import NullSink
from orchestrator.kube import kubeconfig as files
from orchestrator.maintenance.declared_checks import acceptable_checks
from orchestrator.operations import App

#: A completion that takes longer is worse than none.
RETRY_TIMEOUT_S = 2.0


def nodes(kubeconfig: Path | None, context: str | None, incomplete: str) -> list[str]:
    """List the nodes whose names begin with `incomplete`, also as `node/NAME`."""
    settings = ConnectionSettings(str(kubeconfig) if kubeconfig else None, context, retry_timeout_s=RETRY_TIMEOUT_S)
    prefix = "node/" if incomplete.startswith("node/") else ""
    return _matching(incomplete, lambda: (prefix + n.name for n in App(settings, NullSink()).reader.nodes()))


def contexts(kubeconfig: Path | None, incomplete: str) -> list[str]:
    """List the contexts that begin with `incomplete`."""
    return _matching(incomplete, lambda: files.contexts(str(kubeconfig) if kubeconfig else None))


def run_ids(incomplete: str) -> list[str]:
    """List the runs whose IDs begin with `incomplete`, newest first."""
    return _matching(incomplete, lambda: (run.id for run in runs.listing()))


def checks(command: str, incomplete: str) -> list[str]:
    """List the checks that a command's `--accept` can override; as `NAME=` if one takes a subject."""
    return _matching(incomplete, lambda: (c.name + ("=" if c.subject else "") for c in acceptable_checks(command)))


def _matching(incomplete: str, list_names: Callable[[], Iterable[str]]) -> list[str]:
    """Return the names that begin with `incomplete`; none after an error."""
    try:
        return [name for name in list_names() if name.startswith(incomplete)]
    except Exception:  # noqa: BLE001  such as an invalid kubeconfig, or an unreadable home
        return []

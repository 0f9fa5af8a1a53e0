"""Write how a run ended, for node_exporter: `--metrics-file` of `play`, `drain` and `upgrade apply`.

A command registers its target (the file and the labels) with `write_on_exit`, and `main` calls `write` at the end.
`resume` takes the target from the run's journal. If a command fails before it registers one, its arguments are used.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from orchestrator.cli import command_line, refusal
from orchestrator.cli.metrics_file import check_output_file, locked_for_update, series_in
from orchestrator.cli.options import Common, DryRunChoice
from orchestrator.cli.output import warn
from orchestrator.cluster.ca_history import former_cas
from orchestrator.errors import BadUsage
from orchestrator.local.paths import exists, replace_file
from orchestrator.output import prometheus
lazy from orchestrator.kube.session import Session

if TYPE_CHECKING:
    from orchestrator.cli.command_line import MetricsTarget

PREFIX = "orchestrator_run_"
#: Key of a run's metadata: its metrics file, the labels, and when the command began.
_METADATA_KEY = "run_metrics"
#: The context of a command that could not read its kubeconfig. The next result replaces it.
_UNKNOWN_CONTEXT = "unknown"


def write_on_exit(path: Path | None, common: Common, **labels: str) -> dict[str, Any]:
    """Arrange for this command's result to be written to a metrics file when it exits.

    Return the metadata with which `resume` finds the file.
    """
    if path is None:
        return {}
    check_output_file(path)
    line = command_line.process.line
    if common.dry_run is not DryRunChoice.NONE or line is None:
        return {}
    labels["context"] = refusal.context_of(line) or _UNKNOWN_CONTEXT
    line.metrics = {"file": str(path.absolute()), "labels": labels, "began": time.time()}
    return {_METADATA_KEY: line.metrics}


def write(line: command_line.CommandLine, exit_code: int) -> None:
    """Write the result of the command, or of the run that it resumed, if there is a metrics file for it."""
    target = _target_of(line)
    if not target:
        return
    labels = target["labels"]
    now = time.time()
    session = _session_of(line)
    ca_sha256 = session.ca_sha256 if session else ""
    metrics = render(labels, ca_sha256, ended=now, duration_s=now - target["began"], exit_code=exit_code)
    # An old failure under other labels would alert forever.
    outdated = _series({**labels, "context": _UNKNOWN_CONTEXT}) | _series(labels)
    for former_ca in former_cas(session) if session else ():
        outdated |= _series(labels, former_ca)
    update_file(Path(target["file"]), metrics, remove=outdated)


def _session_of(line: command_line.CommandLine) -> Session | None:
    if line.app:
        return line.app.session_without_login()
    if choice := refusal.kubeconfig_of(line):
        return Session(choice)
    return None


def clear_refusal(line: command_line.CommandLine) -> None:
    """Remove the failure that an earlier `play --fleet` wrote when it could not start.

    A rollout that has started writes different series, so that failure would otherwise stay in the file forever.
    """
    if target := _target_of(line):
        update_file(Path(target["file"]), add="", remove=_series(target["labels"]))


def _target_of(line: command_line.CommandLine) -> MetricsTarget | None:
    """Return where to write the command's result; None if nowhere."""
    if line.declined:  # answering no at the confirmation is not a result
        return None
    if line.metrics:
        return line.metrics
    if line.app and line.app.started_journal:  # a resumed run has stored its target
        stored_target: MetricsTarget | None = line.app.started_journal.meta.get(_METADATA_KEY)
        return stored_target
    return _target_from_arguments(line)


def _target_from_arguments(line: command_line.CommandLine) -> MetricsTarget | None:
    """Return what `write_on_exit` would have arranged, for a command that did not get that far."""
    typed = line.typed
    if typed is None or not typed.value_of("--metrics-file") or typed.path[0] == "etcd":  # backups have other metrics
        return None
    path = Path(typed.value_of("--metrics-file"))
    try:
        check_output_file(path)
    except BadUsage:
        return None
    labels = {"command": " ".join(typed.path)}
    if typed.path == ("play",) and typed.positional:
        labels["playbook"] = Path(typed.positional[0]).stem
    if fleet := typed.value_of("--fleet"):
        labels["fleet"] = Path(fleet).stem
    else:
        labels["context"] = refusal.context_of(line) or _UNKNOWN_CONTEXT
    return {"file": str(path), "labels": labels, "began": time.time()}


def _series(labels: Mapping[str, str], ca_sha256: str = "") -> set[str]:
    """Return the series that a run with these labels writes. The values do not matter."""
    return series_in(render(labels, ca_sha256, ended=0.0, duration_s=0.0, exit_code=0))


def update_file(path: Path, add: str, *, remove: Collection[str] = ()) -> None:
    """Add metrics to a file that commands may share, and drop the series in `remove`. A failure is only a warning."""
    try:
        with locked_for_update(path):
            previous = path.read_text(encoding="utf-8", errors="replace") if exists(path) else ""
            merged = prometheus.merge(previous, add, without=remove)
            if merged != previous:
                replace_file(path, merged.encode(), 0o644)
    except OSError as err:
        warn(f"warning: cannot write {path}: {err.strerror}; the run and its exit code are not affected")


def render(labels: Mapping[str, str], ca_sha256: str = "", *, ended: float, duration_s: float, exit_code: int) -> str:
    """Return the metrics of one run. The order of the labels is always the same, for `prometheus.merge`."""
    labels = dict(sorted(labels.items())) | prometheus.ca_label(ca_sha256)
    metrics = (
        ("timestamp_seconds", "When the last run ended.", ended),
        ("success", "1 if the last run succeeded.", exit_code == 0),
        ("duration_seconds", "How long the last run took.", duration_s),
        ("exit_code", "The exit code of the last run.", exit_code),
    )
    return "".join(prometheus.gauge(PREFIX + name, text, [(labels, value)]) for name, text, value in metrics)

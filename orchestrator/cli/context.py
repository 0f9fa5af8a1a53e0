"""Create the application of a command from its options."""

from __future__ import annotations

import contextlib
import json
import os
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from getpass import getpass
from typing import Any

from orchestrator.cli import command_line
from orchestrator.cli.options import Common, LogFormat
from orchestrator.cli.output import is_holding_output, prompt, say
from orchestrator.cluster.connection import ConnectionSettings, DryRun
from orchestrator.engine.events import NullSink, Sink
from orchestrator.engine.json_lines import JsonLines
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.kube.kubeconfig import RequestOptions
from orchestrator.operations import App
from orchestrator.output.console import Lines, notice
lazy from orchestrator.cli.detach import DetachingSink
lazy from orchestrator.output.live import LiveTable


def create_app(common: Common, *, quiet: bool = False, live: bool = True, **overrides: Any) -> App:
    """Return the application for these options. `overrides` are fields of `ConnectionSettings`.

    `quiet` hides the progress, and the result on success. `live` allows a table that is redrawn in place: turn it off
    if other programs write to the same terminal.
    """
    settings = _connection_settings(common, quiet=quiet, **overrides)
    is_interactive = has_terminal()
    confirm_plan = confirm if is_interactive else None
    prompt_for_secret = ask_secret if is_interactive else None

    progress = (
        NullSink()
        if quiet
        else progress_sink(common.log_format, live=live and not common.detach, verbose=common.verbose)
    )
    if common.detach:
        progress = DetachingSink(progress, common.output)
    show_notice = _notice_writer(progress, common.log_format)

    line = command_line.process.line
    make_app = line.make_app if line and line.make_app is not None else App
    typed_args = line.args if line else ()
    app = make_app(settings, progress, confirm_plan, show_notice, prompt_for_secret, command=typed_args)
    app.show = say
    if line:
        line.app = app
    return app


def _connection_settings(common: Common, **overrides: Any) -> ConnectionSettings:
    values: dict[str, Any] = {
        "ssh": common.ssh,
        "owner": common.owner,
        "yes": common.yes,
        "window": common.window,
        "verbose": common.verbose,
        "dry_run": DryRun(common.dry_run.value),
        "service_hosts": _list_setting("ORCHESTRATOR_SERVICE_HOSTS"),
        "service_units": _list_setting("ORCHESTRATOR_SERVICE_UNITS"),
        "backup_recipients": _list_setting("ORCHESTRATOR_BACKUP_RECIPIENTS"),
        "requests": _request_options(common),
        "cordon_reason": common.cordon_reason,
    }
    kubeconfig = str(common.kubeconfig) if common.kubeconfig else None
    return ConnectionSettings(kubeconfig, common.context, **(values | overrides))


def _request_options(common: Common) -> RequestOptions:
    if not common.as_user and (common.as_groups or common.as_uid):
        raise BadUsage("--as-group and --as-uid need a user to impersonate", remedy="add --as USER")
    timeout = common.request_timeout or "0"
    # Source: client-go `clientcmd.ParseTimeout`: a number without a unit means seconds.
    timeout_s = duration(f"{timeout}s" if timeout.isdecimal() else timeout, "--request-timeout")
    return RequestOptions(common.as_user, tuple(common.as_groups or ()), common.as_uid, timeout_s)


def _notice_writer(progress: Sink, log_format: LogFormat) -> Callable[[str], None]:
    """Return the function that tells the user what happens after Ctrl-C."""
    if log_format is LogFormat.JSON:
        return write_stopping_event
    return getattr(progress, "notice", notice)  # some sinks show notices themselves


def _list_setting(variable: str) -> tuple[str, ...]:
    """Return a list setting that has no flag. The environment variable wins over the file."""
    if variable in os.environ:
        return tuple(os.environ[variable].replace(",", " ").split())
    line = command_line.process.line
    return tuple(line.settings.get(variable, ())) if line else ()


def has_terminal() -> bool:
    """Return whether a person at a terminal can answer."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def ask_secret(question: str) -> str:
    """Ask for a password or a passphrase on the terminal, without echo."""
    return getpass(f"{question}: ")


def progress_sink(log_format: LogFormat, *, live: bool = True, verbose: bool = False) -> Sink:
    """Return the sink for progress: JSON lines, a live table on a terminal, or plain lines. `--quiet` has none."""
    if is_holding_output():
        return NullSink()
    if log_format is LogFormat.JSON:
        return JsonLines(sys.stderr)
    if live and sys.stderr.isatty():
        return LiveTable(sys.stderr, verbose=verbose)
    return Lines(sys.stderr, verbose=verbose)


def write_stopping_event(text: str) -> None:
    """Write the JSON event `run.stopping`. It bypasses the sink, so that a signal handler can call it."""
    event = {"event": "run.stopping", "level": "warning", "at": datetime.now(UTC).isoformat(), "why": text}
    with contextlib.suppress(OSError):  # stderr is closed
        os.write(2, json.dumps(event).encode() + b"\n")


def confirm(plan: Plan) -> bool:
    """Ask on the terminal. A plan that affects a whole cluster is confirmed by typing the cluster's name."""
    cluster_names = (step.params.cluster_name for step in plan.steps() if step.params.cluster_name)
    return ask_to_proceed(next(cluster_names, ""))


def ask_to_proceed(name: str = "") -> bool:
    """Ask for a yes on the terminal, or for the cluster's `name`."""
    return ask(f"To proceed, type the cluster's name ({name}): " if name else "Proceed? [y/N] ", name)


def ask(question: str, expected: str = "") -> bool:
    """Ask on the terminal, and return whether the answer is `expected`; by default, a yes.

    Any other answer is recorded in `CommandLine.declined`, so that the exit is not reported as a failure.
    """
    answer = prompt(question)
    agreed = answer == expected if expected else answer.lower() in ("y", "yes")
    if line := command_line.process.line:
        line.declined = not agreed
    return agreed


def split_commas(values: list[str] | None) -> tuple[str, ...]:
    """Return the values of an option that can be repeated or given as a comma-separated list, as in kubectl."""
    return tuple(dict.fromkeys(value for text in values or () for value in text.split(",") if value))

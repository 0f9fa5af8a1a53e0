"""`config init`, `config check` and `config show`: the settings file."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import typer

from orchestrator.cli import command_index, settings_file
from orchestrator.cli.declare import command, settings_path, settings_path_from_environment
from orchestrator.cli.output import write
from orchestrator.errors import BadUsage, Refused
from orchestrator.local.paths import exists
from orchestrator.maintenance.health.custom import settings as rolling_settings
from orchestrator.maintenance.health.custom.model import check_names
from orchestrator.maintenance.health.custom.settings import RollSettings
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, without_passwords
from orchestrator.output.text import columns, count

#: The key under which `read_settings` returns all settings for rolling maintenance, as one `RollSettings`.
_ROLL_SETTINGS_KEY = rolling_settings.CHECKS

File = Annotated[
    Path | None,
    typer.Argument(
        metavar="FILE", help="Default: $ORCHESTRATOR_CONFIG, or your own settings file.", show_default=False
    ),
]
Config = Annotated[Path | None, typer.Option("--config", metavar="FILE", help="The same as the argument FILE.")]


def _chosen_path(file: Path | None, config: Path | None) -> Path:
    if file and config and file != config:
        raise BadUsage(f"two settings files were given: {file} and {config}", remedy="pass only one")
    return file or config or settings_path()


@command("orchestrator config init", reads_settings=False, exits={20: "The file already exists"})
def init(file: File = None, config: Config = None) -> None:
    """Create a settings file with commented examples. An existing file is never overwritten."""
    path = _chosen_path(file, config)
    text = (Path(__file__).parent / "settings.example.yaml").read_text(encoding="utf-8")
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8") as new:
            new.write(text)
    except FileExistsError as err:
        raise Refused(
            f"{path} already exists; it was not changed",
            remedy=f"edit it, then check it: {suggest.orchestrator('config check', path)}",
        ) from err
    except OSError as err:
        raise BadUsage(
            f"cannot write {path}: {err.strerror}",
            remedy=f"choose another path: {suggest.orchestrator('config init FILE')}",
        ) from err
    write(f"wrote {path}\n")


@command(
    "orchestrator config check",
    "orchestrator config check /etc/orchestrator/prod.yaml",
    reads_settings=False,
    exits={2: "The file has errors"},
)
def check(file: File = None, config: Config = None) -> None:
    """Check the settings file, and list each error with its line number."""
    path = _chosen_path(file, config)
    mistakes = settings_file.list_mistakes(path)
    if mistakes:
        raise BadUsage(
            "\n".join([f"{path}: {count(len(mistakes), 'error')}", *(f"  {m}" for m in mistakes)]),
            remedy=suggest.orchestrator("help settings"),
        )
    write(f"{path}: no errors\n")


@command("orchestrator config show", reads_settings=False)
def show(file: File = None, config: Config = None) -> None:
    """Show the effective settings, and where each one comes from.

    Flags override all of these. Passwords in URLs are hidden.
    """
    path = _chosen_path(file, config)
    is_explicit = bool(file or config or settings_path_from_environment())  # only the default file may be missing
    file_values = settings_file.read_settings(path) if is_explicit or exists(path) else {}
    rows = [*_variable_rows(file_values, path), *_rolling_rows(file_values, path)]
    table = "\n".join(columns(("SETTING", "FROM", "VALUE"), rows))
    write(f"{without_passwords(table)}\n")


class _SettingRow(NamedTuple):
    setting: str
    source: str
    value: str


def _variable_rows(file_values: Mapping[str, Any], path: Path) -> Iterator[_SettingRow]:
    """Yield the settings that have an environment variable, which is also their key in `file_values`."""
    for setting, variable in settings_file.VARIABLE_BY_KEY.items():
        if variable in os.environ:
            yield _SettingRow(setting, f"${variable}", os.environ[variable])
        elif variable in file_values:
            yield _SettingRow(setting, str(path), _on_one_line(file_values[variable]))
        else:
            yield _SettingRow(setting, "default", " or ".join(command_index.defaults_of(variable)) or "(none)")


def _rolling_rows(file_values: Mapping[str, Any], path: Path) -> Iterator[_SettingRow]:
    """Yield the settings for rolling maintenance. They have no environment variables."""
    from_file: RollSettings = file_values.get(_ROLL_SETTINGS_KEY, RollSettings())
    effective = rolling_settings.defaults().overridden_by(from_file)

    def row(setting: str, value: str, *, in_file: bool) -> _SettingRow:
        return _SettingRow(setting, str(path) if in_file else "default", value)

    yield row(rolling_settings.CHECKS, check_names(effective.enabled_checks), in_file=bool(from_file.checks))
    yield row("health-timeout", elapsed(effective.timeout_s or 0), in_file=from_file.timeout_s is not None)
    yield row(
        "load-balancer-delay", elapsed(effective.balancer_delay_s or 0), in_file=from_file.balancer_delay_s is not None
    )
    yield row(
        "recovery-timeout", elapsed(effective.recovery_timeout_s or 0), in_file=from_file.recovery_timeout_s is not None
    )
    yield row("probe-pods", str(effective.probe_pods).lower(), in_file=from_file.probe_pods is not None)
    yield row("canary", str(effective.canary_count), in_file=from_file.canary is not None)
    yield row("soak", elapsed(effective.soak_s or 0), in_file=from_file.soak_s is not None)


def _on_one_line(value: int | str | list[str]) -> str:
    if isinstance(value, int):  # including booleans
        return str(value).lower()
    return " ".join(value if isinstance(value, list) else value.split())

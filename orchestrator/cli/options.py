"""Options that several commands share."""

from __future__ import annotations

import os
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any

import typer

from orchestrator.cli.command_index import COMMON
from orchestrator.cli.completion import (
    complete_checks,
    complete_contexts,
    complete_namespaces,
    complete_nodes,
    complete_runs,
)
lazy from orchestrator.engine import runs, window

#: The heading of the options that select nodes.
NODES = "Node selection"
#: How long read-only commands retry a request. It is short: they need not survive a restart of the API server.
READ_ONLY_RETRY_TIMEOUT_S = 10.0
#: Exit code if hosts could not be reached, the same as for `HostError`.
HOSTS_UNREACHABLE = 11
#: Exit code if some objects could not be exported or restored, and the others were.
PARTIAL = 13


class Output(StrEnum):
    """The format of the result."""

    TABLE = "table"
    WIDE = "wide"  # tables with all of their columns
    JSON = "json"
    YAML = "yaml"

    @property
    def for_people(self) -> bool:
        """Whether the result is text, not a document."""
        return self in (Output.TABLE, Output.WIDE)


class LogFormat(StrEnum):
    """The format of progress messages."""

    TEXT = "text"
    JSON = "json"


class DryRunChoice(StrEnum):
    """The values of kubectl's `--dry-run`. The flag alone means client."""

    NONE = "none"
    CLIENT = "client"
    SERVER = "server"


def check_window(hours: str) -> str:
    """Reject an invalid maintenance window."""
    if hours:
        is_playbook_step = bool(os.environ.get(runs.PLAYBOOK_RUN_ENV))
        if is_playbook_step:
            window.parse(hours)  # only the syntax, because an older release may have stored this command line
        else:
            window.check(hours)  # also rejects an ambiguous window, such as `9-5`
    return hours


def _common(*names: str, **settings: Any) -> Any:
    return typer.Option(*names, rich_help_panel=COMMON, **settings)


Kubeconfig = Annotated[
    Path | None, _common("--kubeconfig", metavar="FILE", help="Use this file, not $KUBECONFIG or ~/.kube/config.")
]
Ssh = Annotated[
    bool, _common("--ssh", envvar="ORCHESTRATOR_SSH", help="Connect to nodes over SSH, even on kind and minikube.")
]
Context = Annotated[
    str | None,
    _common("--context", metavar="NAME", help="The kubeconfig context to use.", autocompletion=complete_contexts),
]
OutputOption = Annotated[
    Output, _common("--output", "-o", metavar="FORMAT", help="table, wide (all columns), json or yaml.")
]
LogFormatOption = Annotated[
    LogFormat, _common("--log-format", metavar="FORMAT", help="Progress on stderr, as text or json.")
]
Verbose = Annotated[bool, _common("--verbose", "-v", help="Show more detail.")]
Yes = Annotated[bool, _common("--yes", "-y", help="Do not ask for confirmation.")]
Owner = Annotated[
    str,
    _common(
        "--owner", metavar="NAME", envvar="ORCHESTRATOR_OWNER", show_default="user@host",
        help="Your name, recorded on cordons and on the cluster's lock.",
    ),
]  # fmt: skip
WindowOption = Annotated[
    str,
    _common(
        "--window", metavar="HOURS", callback=check_window,
        help="Start work on a node only within this maintenance window, such as 'sat,sun 22:00-04:00 Europe/Berlin'.",
    ),
]  # fmt: skip
DryRunOption = Annotated[
    DryRunChoice,
    _common(
        "--dry-run", metavar="[=server]", show_default=False,
        help="Only show the changes; exit with 3 if there are any. "
        "With =server, the API server also validates each change.",
    ),
]  # fmt: skip
Accept = Annotated[
    list[str] | None,
    typer.Option(
        "--accept", metavar="NAME", autocompletion=complete_checks,
        help="Override a safety check. The error prints its name. Can be repeated.",
    ),
]  # fmt: skip
Selector = Annotated[
    str,
    typer.Option(
        "--selector", "-l", metavar="LABELS", rich_help_panel=NODES,
        help="Select nodes by label, such as role=web,zone!=a.",
    ),
]  # fmt: skip
Nodes = Annotated[
    list[str] | None,
    typer.Argument(metavar="NODE", help="Node names.", autocompletion=complete_nodes),
]
AllNodes = Annotated[bool, typer.Option("--all", rich_help_panel=NODES, help="Select all nodes.")]
SkipNodes = Annotated[
    list[str] | None,
    typer.Option(
        "--skip-node", metavar="NODE", rich_help_panel=NODES, autocompletion=complete_nodes,
        help="Leave out this node. Can be repeated.",
    ),
]  # fmt: skip
AllowEmpty = Annotated[
    bool, typer.Option("--allow-empty", rich_help_panel=NODES, help="Succeed if the selector matches no node.")
]
RunId = Annotated[
    str,
    typer.Argument(metavar="RUN", help="A run ID, a prefix of one, or `last`.", autocompletion=complete_runs),
]
Snapshot = Annotated[
    str, typer.Argument(metavar="SNAPSHOT", help="A snapshot name, a prefix, `last`, FILE or NODE:/FILE.")
]
From = Annotated[
    list[str] | None,
    typer.Option(
        "--from", metavar="DEST", envvar="ORCHESTRATOR_BACKUP_TO", show_default="your state directory",
        help="Where the backups are stored. Can be repeated.",
    ),
]  # fmt: skip
Identity = Annotated[
    list[Path] | None,
    typer.Option("--identity", "-i", metavar="FILE", help="Decrypt with this age or SSH private key. Can be repeated."),
]
Recipient = Annotated[
    list[str] | None,
    typer.Option(
        "--recipient", metavar="KEY", envvar="ORCHESTRATOR_BACKUP_RECIPIENTS",
        help="Encrypt with this age or SSH public key, or with the keys in @FILE. Can be repeated.",
    ),
]  # fmt: skip
HashCheck = Annotated[
    bool,
    typer.Option(
        "--hash-check/--skip-hash-check", "--trailer/--no-trailer", show_default=False,
        help="Verify the checksum. Skip this for a file without one, such as a copy of member/snap/db.",
    ),
]  # fmt: skip
OnNode = Annotated[
    str,
    typer.Option(
        "--via", "--node", metavar="HOST", show_default="the node that the snapshot came from",
        help="Run the temporary etcd on this control plane node.",
    ),
]  # fmt: skip
Here = Annotated[bool, typer.Option("--here", help="Run the temporary etcd on this machine.")]
BinaryDirs = Annotated[
    list[Path] | None,
    typer.Option(
        "--binaries", "--programs", metavar="DIR",
        help="With --here: a directory that contains etcd and kube-apiserver. Can be repeated.",
    ),
]  # fmt: skip
Encryption = Annotated[
    Path | None,
    typer.Option(
        "--encryption-config", metavar="FILE", show_default="the one on the host",
        help="The API server's EncryptionConfiguration.",
    ),
]  # fmt: skip
Keep = Annotated[
    str,
    typer.Option(
        "--keep", metavar="POLICY", envvar="ORCHESTRATOR_BACKUP_KEEP",
        help="Retention policy, such as last=7,daily=7,weekly=4,max-age=400d. Without one, nothing is deleted.",
    ),
]  # fmt: skip
Namespaces = Annotated[
    list[str] | None,
    typer.Option(
        "--namespace", "-n", metavar="NAMESPACE", autocompletion=complete_namespaces,
        help="Only this namespace. Can be repeated.",
    ),
]  # fmt: skip
IgnoredNamespace = Annotated[
    str, typer.Option("--namespace", "-n", hidden=True, help="Has no effect, as in kubectl: nodes have no namespace.")
]
Kinds = Annotated[
    list[str] | None,
    typer.Option("--kind", metavar="KIND", help="Only this kind, such as deploy or Secret. Can be repeated."),
]
ExcludedKinds = Annotated[
    list[str] | None,
    typer.Option("--exclude", metavar="KIND", help="Exclude this kind or API group. Can be repeated."),
]
MetricsFile = Annotated[
    Path | None,
    typer.Option(
        "--metrics-file", metavar="FILE", envvar="ORCHESTRATOR_METRICS_FILE",
        help="Write metrics for node_exporter's textfile collector (*.prom).",
    ),
]  # fmt: skip
Detach = Annotated[bool, _common("--detach", help="Once the run has started, continue it in the background.")]
AsUser = Annotated[str, _common("--as", metavar="USER", help="Impersonate this user in API requests.")]
AsGroups = Annotated[list[str] | None, _common("--as-group", hidden=True, help="With --as: a group of that user.")]
AsUid = Annotated[str, _common("--as-uid", hidden=True, help="With --as: the UID of that user.")]
RequestTimeout = Annotated[
    str, _common("--request-timeout", metavar="DURATION", help="Time limit for each attempt of an API request.")
]
Reason = Annotated[
    str, typer.Option("--reason", metavar="TEXT", help="Why the node is cordoned. It is recorded on the node.")
]
Quiet = Annotated[bool, _common("--quiet", "-q", help="Print nothing on success.")]


@dataclass(frozen=True, slots=True, kw_only=True)
class Common:
    """The options that commands share. `@command` says which of them a command has; the others keep their defaults."""

    ssh: Ssh = False
    owner: Owner = ""
    dry_run: DryRunOption = DryRunChoice.NONE
    yes: Yes = False
    window: WindowOption = ""
    detach: Detach = False
    output: OutputOption = Output.TABLE
    verbose: Verbose = False
    quiet: Quiet = False
    log_format: LogFormatOption = LogFormat.TEXT
    kubeconfig: Kubeconfig = None
    context: Context = None
    as_user: AsUser = ""
    as_groups: AsGroups = None
    as_uid: AsUid = ""
    request_timeout: RequestTimeout = ""
    cordon_reason: Reason = ""

    @property
    def wide(self) -> bool:
        """Whether tables keep all of their columns."""
        return self.output is Output.WIDE

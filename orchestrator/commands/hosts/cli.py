"""`hosts check` and `hosts trust`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli.completion import complete_checks
from orchestrator.cli.context import ask_secret, create_app, has_terminal
from orchestrator.cli.declare import command
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import HOSTS_UNREACHABLE, Common
from orchestrator.cli.output import prompt, say, show
from orchestrator.commands.hosts import output as report
from orchestrator.engine.host import HostKeyStatus
from orchestrator.errors import Refused
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.preflight import Check, Severity, finding_list, findings_text
from orchestrator.messages import suggest
from orchestrator.operations import App
from orchestrator.output.text import count
from orchestrator.transport.secrets import Secrets
lazy from orchestrator.commands.hosts import command as ssh_hosts

HOST_KEY_CHANGED = Check(
    "HostKeyChanged",
    Severity.ERROR,
    "a host's key differs from the known one; `hosts trust` replaces it if you accept that",
)
#: Read-only commands use a short timeout.
RETRY_TIMEOUT_S = 5.0

Hosts = Annotated[
    list[str] | None,
    typer.Argument(metavar="HOST", help="Node names, addresses, or hosts in ~/.ssh/config."),
]
Accept = Annotated[
    list[str] | None,
    typer.Option(
        "--accept",
        metavar="NAME",
        autocompletion=complete_checks,
        help=f"{HOST_KEY_CHANGED.name}: replace known keys that have changed.",
    ),
]
Replace = Annotated[
    bool, typer.Option("--replace", hidden=True, help=f"The old name of --accept {HOST_KEY_CHANGED.name}.")
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation. Verify the fingerprints first.")]
Parallel = Annotated[
    int, typer.Option("--parallel", metavar="N", min=1, max=256, help="Check this many hosts at the same time.")
]


@command(
    "orchestrator hosts check",
    "orchestrator hosts check node-1 root@10.0.0.12",
    "orchestrator hosts check -l node-role.kubernetes.io/control-plane",
    ssh=True,
    exits={0: "All hosts are usable", HOSTS_UNREACHABLE: "A host is unreachable, or does not allow root access"},
)
def check(parallel: Parallel = 32, *, selection: NodeSelection, common: Common) -> None:
    """Check SSH and root access to nodes.

    Shows the login user, how it becomes root, and the latency. It also reports what would keep a node from coming back
    after a reboot. By default, all nodes are checked. Nothing is changed.

    Addresses come from the cluster, and SSH settings from ~/.ssh/config.
    """
    selection.check(required=False)
    app = create_app(common, retry_timeout_s=RETRY_TIMEOUT_S)
    located = ssh_hosts.locate_hosts(app, _selected(app, selection))
    if located.api_problem:
        say(located.api_problem)
    with ssh_hosts.open_pool(app, _secrets(), RETRY_TIMEOUT_S) as pool:
        results = ssh_hosts.check(pool, located.locations, at_once=parallel)
        usable = [location for location, result in zip(located.locations, results, strict=True) if not result.error]
        # The reboot checks need the Node objects, so they are skipped without the API.
        findings = () if located.api_problem else ssh_hosts.find_reboot_problems(pool, usable, app.read_client.nodes())
    table = report.checked(results, wide=common.wide)
    if findings:
        table += f"\n\n{findings_text(findings, accepted=(), can_accept=False)}"
    show(common.output, report.host_list(results, finding_list(findings, accepted=())), table)
    if any(result.error for result in results):
        raise typer.Exit(HOSTS_UNREACHABLE)


@command(
    "orchestrator hosts trust --all",
    "orchestrator hosts trust node-1 bastion",
    f"orchestrator hosts trust node-1 --accept {HOST_KEY_CHANGED.name}",
    ssh=True,
    exits={
        HOSTS_UNREACHABLE: "A host is unreachable, or its key is changed or revoked",
        Refused.exit_code: "Not confirmed",
    },
)
def trust(
    # Declared here only for its own help text. `@command` passes the value in `selection.nodes`.
    nodes: Hosts = None,  # noqa: ARG001
    accept: Accept = None,
    replace: Replace = False,
    yes: Yes = False,
    *,
    selection: NodeSelection,
    common: Common,
) -> None:
    """Show the SSH host keys of nodes, and add them to known_hosts.

    Compare each fingerprint with the one on the host's own console: `ssh-keygen -lf
    /etc/ssh/ssh_host_ed25519_key.pub`. The keys go into the same known_hosts file that ssh uses.

    A revoked key is always refused. If a host is unreachable, the keys of the others are still added.
    """
    selection.check()
    replacing = HOST_KEY_CHANGED.is_accepted(parse_accept("hosts trust", accept)) or replace
    app = create_app(common, retry_timeout_s=RETRY_TIMEOUT_S)
    located = ssh_hosts.locate_hosts(app, _selected(app, selection), for_keys=True)
    if located.api_problem:
        say(located.api_problem)
    with ssh_hosts.open_pool(app, _secrets(), RETRY_TIMEOUT_S) as pool:
        offered, unreachable_error = ssh_hosts.read_keys(pool, located.locations, replacing=replacing)
        statuses = [status for host in offered for status in host.statuses]
        untrusted = [status for status in statuses if status.state != "known"]
        say(report.keys(statuses))
        if untrusted:
            if not yes:
                _confirm(_count_keys_and_hosts(untrusted))
            for host in offered:
                ssh_hosts.trust(pool, host, replacing=replacing)
    text = _describe_added(untrusted) if untrusted else "All of these keys are already trusted."
    show(common.output, report.key_list(statuses), text)
    if unreachable_error:
        raise unreachable_error


def _count_keys_and_hosts(keys: list[HostKeyStatus]) -> str:
    hosts = {key.host for key in keys}
    return f"{count(len(keys), 'key')} of {count(len(hosts), 'host')}"


def _describe_added(keys: list[HostKeyStatus]) -> str:
    files = ", ".join(dict.fromkeys(key.file for key in keys))
    return (
        f"Added {_count_keys_and_hosts(keys)} to {files}\n"
        f"To test the connections: {suggest.orchestrator('hosts check')}"
    )


def _selected(app: App, selection: NodeSelection) -> tuple[str, ...]:
    """Return the selected hosts, or () for all nodes. Names alone need no API, and do not have to be nodes."""
    if selection.selector or selection.skip_nodes:
        return selection.resolve(app)
    return tuple(selection.nodes or ())


def _confirm(description: str) -> None:
    if not has_terminal():
        raise Refused(
            f"trusting {description} needs confirmation, but there is no terminal; nothing was changed",
            remedy="verify the fingerprints above, then pass --yes",
            with_flags=("--yes",),
        )
    if prompt(f"Do the fingerprints match? Trust {description}? [y/N] ").lower() not in ("y", "yes"):
        raise Refused("not confirmed; nothing was changed", remedy="verify the fingerprints, then try again")


def _secrets() -> Secrets:
    return Secrets(ask_secret if has_terminal() else None)

"""`hosts check` and `hosts trust`."""

from __future__ import annotations

import sys
from typing import Annotated

import typer

from orchestrator.access import output as report
from orchestrator.cli.context import application, attended, secret
from orchestrator.cli.declare import command
from orchestrator.cli.options import UNREACHED, Common, Nodes
from orchestrator.cli.output import say, show
from orchestrator.errors import BadUsage, Refused
from orchestrator.hosts.secrets import Secrets
from orchestrator.output.text import count
from orchestrator.upgrade.output import finding_list, findings_text

Hosts = Annotated[
    list[str] | None,
    typer.Argument(metavar="HOST", help="Nodes, addresses, or hosts of ~/.ssh/config."),
]
All = Annotated[bool, typer.Option("--all", help="All nodes of the cluster.")]
Replace = Annotated[bool, typer.Option("--replace", help="Replace known keys that have changed.")]
Sure = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask. Compare the fingerprints before.")]
Parallel = Annotated[int, typer.Option("--parallel", min=1, max=256, help="Number of hosts at the same time.")]

#: Read-only commands use a short timeout.
PATIENCE_S = 5.0


@command("orchestrator hosts check -o json | jq '.hosts[] | select(.error != \"\")'", ssh=True)
def check(nodes: Nodes = None, parallel: Parallel = 32, *, common: Common) -> None:
    """Check that nodes can be reached and worked on, and would come back from a boot.

    Shows the user, the way to root, and the time of a command. Without arguments, all nodes are checked. Addresses come
    from the cluster, SSH settings from ~/.ssh/config. Nothing is changed.

    Exits with 11 if a host fails, else with 0.
    """
    from orchestrator.access import command as ssh_hosts  # noqa: PLC0415  paramiko is slow to import

    app = application(common, patience_s=PATIENCE_S)
    without_cluster: list[str] = []
    locations = ssh_hosts.places(app, nodes or (), say=without_cluster.append)
    for why in without_cluster:
        say(why)
    with ssh_hosts.pool(app, _secrets(), PATIENCE_S) as pool:
        checks = ssh_hosts.check(pool, locations, at_once=parallel)
        usable = [location for location, found in zip(locations, checks, strict=True) if not found.error]
        findings = () if without_cluster else ssh_hosts.readiness(pool, usable, app.read_only.nodes())
    table = report.checked(checks)
    if findings:
        table += f"\n\n{findings_text(findings, ())}"
    show(common.output, report.host_list(checks, finding_list(findings, ())), table)
    if any(check.error for check in checks):
        raise typer.Exit(UNREACHED)


@command("orchestrator hosts trust node-1 bastion", ssh=True)
def trust(
    names: Hosts = None,
    everything: All = False,
    replace: Replace = False,
    yes: Sure = False,
    *,
    common: Common,
) -> None:
    """Show the keys of hosts, and trust them from now on.

    Compare each fingerprint with the one on the host's own console: `ssh-keygen -lf
    /etc/ssh/ssh_host_ed25519_key.pub`. The keys are written to the known_hosts file that ssh reads, too.

    A changed key is refused without --replace, a revoked key always. Exits with 11 if a host does not answer; the keys
    of the others are trusted.
    """
    from orchestrator.access import command as ssh_hosts  # noqa: PLC0415  paramiko is slow to import

    if bool(names) == everything:
        raise BadUsage("name hosts, or pass --all", remedy="for example: orchestrator hosts trust node-1")
    app = application(common, patience_s=PATIENCE_S)
    locations = ssh_hosts.places(app, names or (), say=say, for_keys=True)
    with ssh_hosts.pool(app, _secrets(), PATIENCE_S) as pool:
        shown, unreachable = ssh_hosts.keys(pool, locations, replacing=replace)
        statuses = [status for _, _, of_host in shown for status in of_host]
        new = [status for status in statuses if status.state != "known"]
        say(report.keys(statuses))
        if new and not yes:
            _ask(len(new), len({status.host for status in new}))
        for location, keys, _ in shown if new else ():
            ssh_hosts.trust(pool, location, keys, replacing=replace)
    files = ", ".join(dict.fromkeys(status.file for status in new))
    table = f"trusted from now on, in {files}" if new else "all of these are known already"
    show(common.output, report.key_list(statuses), table)
    if unreachable:
        raise unreachable


def _ask(keys: int, hosts: int) -> None:
    what = f"{count(keys, 'key')} of {count(hosts, 'host')}"
    if not attended():
        raise Refused(
            f"trusting {what} has to be confirmed, and there is no terminal to ask on; nothing was changed",
            remedy="compare the fingerprints above, then pass --yes",
        )
    sys.stderr.write(f"compared? trust {what}? [y/N] ")
    sys.stderr.flush()
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise Refused(f"{what}: not confirmed; nothing was changed", remedy="compare the fingerprints, then repeat")


def _secrets() -> Secrets:
    return Secrets(secret if attended() else None)

"""What the commands of a playbook do to hosts, for the confirmation."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

#: Each risk, and the commands that have it.
_RISKS = {
    "hosts may reboot": {"reboot", "os-upgrade", "node run"},
    "the control plane restarts": {
        "upgrade apply",
        "upgrade finish",
        "upgrade rollback",
        "etcd restore",
        "certificates renew",
        "certificates replace-ca",
    },
    "the cluster stops": {"cluster stop"},
    "nodes are drained": {
        "drain",
        "reboot",
        "os-upgrade",
        "upgrade apply",
        "upgrade finish",
        "upgrade rollback",
        "node remove",
        "node run",
    },
}


def describe_risks(commands: Iterable[Sequence[str]]) -> str:
    """Return a suffix for the playbook's summary: "; hosts may reboot; nodes are drained" for `[["reboot", "--all"]]`.

    The dry runs of the steps show this too, but they have scrolled away by the time of the confirmation prompt.
    """
    names = set()
    for args in commands:  # a command's name is its first word, or its first two
        names.add(" ".join(args[:1]))
        names.add(" ".join(args[:2]))
    return "".join(f"; {risk}" for risk, risky_commands in _RISKS.items() if names & risky_commands)

"""What the commands of a playbook do to hosts, for the confirmation."""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def describe_risks(commands: Iterable[Sequence[str]]) -> str:
    """Say what the commands do to hosts. The dry runs have scrolled away by the time of the question."""
    names = {" ".join(words[:2]) for words in commands}
    firsts = {name.partition(" ")[0] for name in names}
    risks = {
        "hosts may reboot": firsts & {"reboot", "os-upgrade"} or names & {"node run"},
        "the control plane restarts": names & {"upgrade apply", "upgrade finish", "upgrade rollback", "etcd restore"},
        "nodes are drained": firsts & {"drain", "reboot", "os-upgrade"}
        or names & {"upgrade apply", "upgrade finish", "node remove", "node run"},
    }
    return "".join(f"; {risk}" for risk, found in risks.items() if found)

"""What the commands do on the imitations of kind, minikube and Kubespray.

tests/lab/test_imitations.py asserts each outcome on real nodes, and `make docs` writes the table into README.md.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from lab.state import IMITATIONS

README = Path(__file__).parents[1] / "README.md"
_BEGIN, _END = "<!-- `make docs` writes this table from lab/support.py -->", "<!-- end of the table -->"
_NAMES = {"kind": "kind", "minikube": "minikube", "kubespray": "Kubespray"}


@dataclass(frozen=True, slots=True)
class Refusal:
    """A command that exits with code 20 before it changes anything."""

    reason: str  # for the README
    evidence: str  # the finding or object that the error names


#: Operation -> its row in the README, in the order in which the tests run.
OPERATIONS = {
    "status": "`status`",
    "drain": "`drain`, `uncordon`",
    "backup": "`etcd backup`",
    "encrypted-backup": "`etcd backup`, encrypted",
    "drill": "`etcd drill`",
    "restore-api-up": "`etcd restore`, API up",
    "restore-api-down": "`etcd restore`, API down",
    "certificates": "`certificates`",
    "renew": "`certificates renew`",
    "reboot": "`reboot`",
    "stop-and-start": "`cluster stop`, `cluster start`",
    "upgrade": "`upgrade apply --files`",
    "rehearse": "`rehearse upgrade`",
}
#: (imitation, operation) -> why it is refused. All others pass.
REFUSALS: dict[tuple[str, str], Refusal] = {
    ("kind", "reboot"): Refusal("nodes are containers", "container"),
    ("minikube", "upgrade"): Refusal("use `minikube start`", "minikube start"),
    ("minikube", "reboot"): Refusal("nodes are containers", "container"),
}


def table() -> str:
    """Return the outcomes as a Markdown table."""
    rows = [["on an imitation of", *(_NAMES[like] for like in IMITATIONS)]]
    for operation, title in OPERATIONS.items():
        refusals = (REFUSALS.get((like, operation)) for like in IMITATIONS)
        rows.append([title, *(f"refused: {refusal.reason}" if refusal else "passes" for refusal in refusals)])
    header, *lines = (f"| {' | '.join(row)} |" for row in rows)
    return "\n".join((header, "|---" * len(rows[0]) + "|", *lines))


def with_table(readme: str) -> str:
    """Return the text of the README with the current table between its markers."""
    text, count = re.subn(f"{_BEGIN}.*{_END}", f"{_BEGIN}\n\n{table()}\n\n{_END}", readme, flags=re.DOTALL)
    if count != 1:
        raise ValueError(f"README.md must contain {_BEGIN} and {_END}")
    return text


if __name__ == "__main__":
    README.write_text(with_table(README.read_text(encoding="utf-8")), encoding="utf-8")

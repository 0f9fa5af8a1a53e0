"""What works on which cluster, and the test that shows it. `make docs` writes both tables into README.md.

tests/lab/test_imitations.py asserts each outcome of the first table on real nodes.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from lab.state import IMITATIONS

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

README = Path(__file__).parents[1] / "README.md"
_BEGIN, _END = "<!-- `make docs` writes these tables from lab/support.py -->", "<!-- end of the generated tables -->"
_NAMES = {"kind": "kind", "minikube": "minikube", "kubespray": "Kubespray"}
#: The only module with real nodes that CI runs.
IN_CI = "test_exercises.py"


@dataclass(frozen=True, slots=True)
class Refusal:
    """A command that exits with code 20 before it changes anything."""

    reason: str  # for the README
    evidence: str  # the finding, object or command that the error mentions


@dataclass(frozen=True, slots=True)
class Evidence:
    """A test on real nodes."""

    module: str  # in tests/lab
    test: str

    def __str__(self) -> str:
        return "test in CI" if self.module == IN_CI else "test in `lab-full`"


#: Operation -> its row in the table of imitations.
OPERATIONS = {
    "status": "`status`, `etcd status`",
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
REFUSALS: Mapping[tuple[str, str], Refusal] = {
    ("kind", "reboot"): Refusal("nodes are containers", "container"),
    ("minikube", "reboot"): Refusal("nodes are containers", "container"),
    ("minikube", "stop-and-start"): Refusal("use `minikube stop`", "minikube.k8s.io/name"),
    ("minikube", "upgrade"): Refusal("use `minikube start`", "minikube start"),
    ("minikube", "rehearse"): Refusal("use `minikube start`", "minikube start"),
}

_UNTESTED, _UNSUPPORTED = "no test", "not supported"
_COLUMNS = ("drain, status", "host updates, reboots", "etcd backup, restore", "upgrade")
#: Other clusters -> the test of each of `_COLUMNS`, or a remark.
OTHER_CLUSTERS: Mapping[str, tuple[Evidence | str, ...]] = {
    "kubeadm with apt": (
        Evidence(IN_CI, "test_2_drain_and_uncordon_the_worker"),
        Evidence(IN_CI, "test_the_worker_is_rebooted_with_its_updates"),
        Evidence(IN_CI, "test_6_restore_with_the_api_server_up"),
        Evidence(IN_CI, "test_4_upgrade_without_downtime"),
    ),
    "kubeadm with dnf": (
        _UNTESTED,
        Evidence("test_dnf_nodes.py", "test_updates_of_the_system_leave_kubernetes_and_the_runtime_alone"),
        _UNTESTED,
        Evidence("test_dnf_nodes.py", "test_the_upgrade_is_killed_twice_and_nobody_notices"),
    ),
    "systemd services": (
        _UNTESTED,
        _UNTESTED,
        Evidence("test_etcd_services.py", "test_the_only_member_is_backed_up_and_restored"),
        Evidence(
            "test_upgrade_services.py",
            "test_three_control_planes_are_upgraded_in_order_while_api_and_application_answer",
        ),
    ),
    "k3s, RKE2 (imitated)": (
        _UNTESTED,
        Evidence("test_rancher_hosts.py", "test_a_server_and_an_agent_of_rke2_are_updated_and_reboot"),
        _UNSUPPORTED,
        _UNSUPPORTED,
    ),
    "EKS, GKE, AKS": (_UNTESTED, _UNSUPPORTED, _UNSUPPORTED, _UNSUPPORTED),
}


def tables() -> str:
    """Return both tables as Markdown."""
    imitations = [["on an imitation of", *(_NAMES[like] for like in IMITATIONS)]]
    imitations += [[title, *(_cell(like, name) for like in IMITATIONS)] for name, title in OPERATIONS.items()]
    others = [["other clusters", *_COLUMNS]]
    others += [[name, *map(str, cells)] for name, cells in OTHER_CLUSTERS.items()]
    return f"{_markdown(imitations)}\n\n{_markdown(others)}"


def with_tables(readme: str) -> str:
    """Return the text of the README with the current tables between its markers."""
    before, rest = readme.split(_BEGIN)
    _, after = rest.split(_END)
    return f"{before}{_BEGIN}\n\n{tables()}\n\n{_END}{after}"


def _cell(like: str, operation: str) -> str:
    refusal = REFUSALS.get((like, operation))
    return f"refused: {refusal.reason}" if refusal else "passes"


def _markdown(rows: Sequence[Sequence[str]]) -> str:
    header, *lines = (f"| {' | '.join(row)} |" for row in rows)
    return "\n".join((header, "|---" * len(rows[0]) + "|", *lines))


if __name__ == "__main__":
    README.write_text(with_tables(README.read_text(encoding="utf-8")), encoding="utf-8")

"""What works on which cluster, according to the recorded results of the suites.

`make docs` and every finished suite write the tables in README.md and docs/dev/test-results.md.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from lab.errors import LabError
from lab.installation import RELEASES_ON_NODES
from lab.suites import catalog, results

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from lab.suites.results import Result

#: Relative to the checkout.
README, DETAILS = Path("README.md"), Path("docs/dev/test-results.md")
PAGES = (README, DETAILS)
BEGIN, END = "<!-- `make docs` writes this from tests/results.json -->", "<!-- end of the generated tables -->"
_GENERATED = re.compile(f"{re.escape(BEGIN)}.*?{re.escape(END)}", re.DOTALL)

NO_TEST, UNSUPPORTED = "no test", "not supported"
_COLUMNS = ("drain", "reboot", "etcd backup, restore", "upgrade")
#: Cluster -> the suites that test each of `_COLUMNS`, separated by spaces. A cell has passed if all of them have.
CLAIMS: Mapping[str, tuple[str, str, str, str]] = {
    "kubeadm with apt": ("drains", "ubuntu", "year-maintenance", "year-upgrade upgrade-faults"),
    "kubeadm with dnf": ("dnf", "dnf", "dnf", "dnf"),
    "systemd services": ("services-upgrade", NO_TEST, "services-recovery", "services-upgrade"),
    "kind (imitated)": ("kind", UNSUPPORTED, "kind", "kind"),
    "minikube (imitated)": ("minikube", UNSUPPORTED, "minikube", UNSUPPORTED),
    "Kubespray (imitated)": ("kubespray", "kubespray", "kubespray", "kubespray"),
    "k3s, RKE2 (imitated)": (NO_TEST, "k3s-and-rke2", UNSUPPORTED, UNSUPPORTED),
}
#: The same for other claims.
OTHER_CLAIMS: Mapping[str, str] = {
    "the API of most supported Kubernetes versions": "api-versions",
    "etcd backup and restore on the newest Kubernetes version": "etcd-newest",
    "renewing certificates, adding and removing a node, stopping and starting a cluster": "year-maintenance",
    "OS updates with apt": "year-maintenance",
    "replacing the CAs": "certificates-ha",
    "recovery on new machines": "rebuilds rebuilds-ha",
    "several minor versions in one run": "minor-versions",
    "from Kubernetes 1.24 to 1.34 in one run": "catch-up",
    "drains, exports, etcd backups and restores on Kubernetes 1.20": "exercises-1.20",
    "sudo-rs, Rust coreutils, needrestart and unattended-upgrades": "ubuntu",
    "resuming runs of earlier releases": " ".join(f"release-{commit}" for commit in RELEASES_ON_NODES),
    "a control plane with its own kernel, cgroup v2, containerd 2, nftables and dual stack": "own-kernel",
    "upgrades, restores and certificates on that slow, emulated control plane": "exercises-emulated",
}


@dataclass(frozen=True, slots=True)
class Refusal:
    """A command that exits with code 20 before it changes anything."""

    reason: str  # for the page of test results
    evidence: str  # the finding, object or command that the error mentions


#: Operation -> its commands. The tests of the imitations run each one.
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
#: (imitation, operation) -> why it is refused. The tests expect all others to succeed.
REFUSALS: Mapping[tuple[str, str], Refusal] = {
    ("kind", "reboot"): Refusal("nodes are containers", "container"),
    ("minikube", "reboot"): Refusal("nodes are containers", "container"),
    ("minikube", "stop-and-start"): Refusal("use `minikube stop`", "minikube.k8s.io/name"),
    ("minikube", "upgrade"): Refusal("use `minikube start`", "minikube start"),
    ("minikube", "rehearse"): Refusal("use `minikube start`", "minikube start"),
}


def suites_of(cell: str) -> list[str]:
    """Return the names of the suites in a cell of `CLAIMS` or `OTHER_CLAIMS`."""
    return [] if cell in (NO_TEST, UNSUPPORTED) else cell.split()


def outcome(cell: str, recorded: Mapping[str, Result]) -> str:
    """Return the worst result among a cell's suites."""
    names = suites_of(cell)
    if not names:
        return cell
    if any(not recorded[name].passed for name in names if name in recorded):
        return "failed"
    return "passed" if all(name in recorded for name in names) else "not run"


def render(checkout: Path) -> dict[Path, str]:
    """Return the text of each page, with tables that match the results file."""
    recorded = results.load(checkout)
    pages = {}
    for page, tables in ((README, qualification(recorded)), (DETAILS, _details(recorded))):
        text = (checkout / page).read_text(encoding="utf-8")
        block = _GENERATED.search(text)
        if block is None:
            raise LabError(f"{page} has no place for its tables", remedy=f"add {BEGIN} and {END}, then run: make docs")
        pages[page] = text.replace(block[0], f"{BEGIN}\n\n{tables}\n\n{END}")
    return pages


def write(checkout: Path) -> None:
    """Update the tables of both pages."""
    for page, text in render(checkout).items():
        (checkout / page).write_text(text, encoding="utf-8")


def without_tables(text: str) -> str:
    """Return the part of a page that is not generated."""
    return _GENERATED.sub(BEGIN + END, text)


def qualification(recorded: Mapping[str, Result]) -> str:
    """Return the results of the suites that a release must pass, and whether they come from one commit."""
    rows = [(what, outcome(" ".join(names), recorded)) for what, names in catalog.QUALIFICATION.items()]
    suites = catalog.qualification()
    runs = [recorded[suite.name] for suite in suites if suite.name in recorded]
    if len(runs) == len(suites) and len({run.commit for run in runs}) == 1:
        hours = sum(run.duration_s for run in runs) / 3600
        last = max(run.finished for run in runs)
        source = f"All of these ran on commit {runs[0].commit[:8]}, in {hours:.1f} hours, ending on {last:%Y-%m-%d}."
    else:
        source = "These are the latest results. They do not all come from one commit."
    return f"{_markdown(('tested before each release', 'result'), rows)}\n\n{source}"


def _by_cluster(recorded: Mapping[str, Result]) -> str:
    rows = [(cluster, *(outcome(cell, recorded) for cell in cells)) for cluster, cells in CLAIMS.items()]
    return _markdown(("cluster", *_COLUMNS), rows)


def _details(recorded: Mapping[str, Result]) -> str:
    claims = []
    for cluster, cells in CLAIMS.items():
        columns_by_suite: dict[str, list[str]] = {}
        for column, cell in zip(_COLUMNS, cells, strict=True):
            for suite in suites_of(cell):
                columns_by_suite.setdefault(suite, []).append(column)
        claims += [(f"{cluster}: {', '.join(columns)}", suite) for suite, columns in columns_by_suite.items()]
    claims += [(claim, suite) for claim, cell in OTHER_CLAIMS.items() for suite in suites_of(cell)]

    runs = []
    for claim, suite in claims:
        result = recorded.get(suite)
        date, commit = (f"{result.finished:%Y-%m-%d}", result.commit[:8]) if result else ("", "")
        runs.append((claim, f"`{suite}`", outcome(suite, recorded), date, commit))
    refusals = [(like, OPERATIONS[operation], refusal.reason) for (like, operation), refusal in REFUSALS.items()]
    return "\n\n".join(
        (
            _by_cluster(recorded),
            "Each cell shows the worst result among these suites:",
            _markdown(("what", "suite", "result", "date", "commit"), runs),
            "On the imitations, the tests expect these commands to exit with code 20 before anything changes:",
            _markdown(("cluster", "command", "reason"), refusals),
        )
    )


def _markdown(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    first, *lines = (f"| {' | '.join(row)} |" for row in (header, *rows))
    return "\n".join((first, "|---" * len(header) + "|", *lines))


if __name__ == "__main__":
    write(Path(__file__).parents[1])

"""Write the table in docs/reference/checks.md from the declarations of the checks: `make docs`."""

from __future__ import annotations

from pkgutil import walk_packages
from typing import TYPE_CHECKING

import orchestrator
from lab.installation import CHECKOUT
from orchestrator.maintenance.declared_checks import checks_in

if TYPE_CHECKING:
    from orchestrator.maintenance.preflight import Check

PAGE = CHECKOUT / "docs/reference/checks.md"
_BEGIN, _END = "<!-- `make docs` writes this from the declarations -->", "<!-- end of the generated table -->"


def declared_checks() -> list[Check]:
    """Return all checks of the program, sorted by name."""
    packages = [each.name for each in walk_packages(orchestrator.__path__, "orchestrator.") if each.ispkg]
    return sorted({check for package in packages for check in checks_in(package)}, key=lambda check: check.name.lower())


def page() -> str:
    """Return the page with a current table."""
    before, _, rest = PAGE.read_text(encoding="utf-8").partition(_BEGIN)
    _, _, after = rest.partition(_END)
    rows = ["| finding | level | meaning |", "|---|---|---|", *map(_row, declared_checks())]
    return "\n\n".join([before + _BEGIN, "\n".join(rows), _END + after])


def _row(check: Check) -> str:
    levels = " ".join(severity[0].upper() for severity in check.severities)
    accepted_as = f"; `--accept {check.name}={check.subject}`" if check.subject else ""
    return f"| `{check.name}` | {levels} | {check.meaning}{accepted_as} |"


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")

"""Record a drain on real nodes, and draw the terminal as the README's SVG: `make picture`."""

from __future__ import annotations

import os
import shlex
import sys
import tempfile
from html import escape
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cluster, terminal
from lab.errors import LabError
from lab.request import Request
from lab.state import Shape
from lab.upgrades import application
from lab.upgrades.access import Access

if TYPE_CHECKING:
    from collections.abc import Sequence

PICTURE = Path(__file__).parents[1] / "docs" / "drain.svg"
_CLUSTER, _VERSION = "example", "1.33.4"
_PROMPT = "$ "
_FONT_PX, _CHARACTER_PX, _LINE_PX, _MARGIN_PX = 14, 8.5, 20, 16


def svg(lines: Sequence[str]) -> str:
    """Return the lines as a picture of a dark terminal, with the typed commands highlighted."""
    width = round(terminal.COLUMNS * _CHARACTER_PX) + 2 * _MARGIN_PX
    height = len(lines) * _LINE_PX + 2 * _MARGIN_PX
    texts = [
        f'<text x="{_MARGIN_PX}" y="{_MARGIN_PX + _FONT_PX + number * _LINE_PX}" xml:space="preserve" '
        f'fill="{"#7ee787" if line.startswith(_PROMPT) else "#e6edf3"}">{escape(line)}</text>'
        for number, line in enumerate(lines)
    ]
    opening = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
        f'font-family="ui-monospace, Menlo, Consolas, monospace" font-size="{_FONT_PX}">'
    )
    return "\n".join([opening, '<rect width="100%" height="100%" rx="8" fill="#0d1117"/>', *texts, "</svg>\n"])


def record_drain(nodes: Access, kubeconfig: Path) -> list[str]:
    """Return the screen of a drain of the node on which an application's only pod runs."""
    application.deploy(nodes, replicas=1, needed=0, hook=False)
    nodes.kubectl("taint", "node", nodes.control_planes()[0].name, "node-role.kubernetes.io/control-plane-")
    worker = nodes.workers()[0].name
    lines: list[str] = []
    with tempfile.TemporaryDirectory() as home:
        environ = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "HOME": home, "KUBECONFIG": str(kubeconfig)}
        for words in (("forecast", worker), ("drain", worker, "--ignore-daemonsets")):
            argv = ("orchestrator", *words)
            code, shown = terminal.record(argv, environ)
            if code:
                raise LabError("\n".join([f"{words[0]} exited with code {code}", *shown]), remedy="run it again")
            lines += [_PROMPT + shlex.join(argv), *shown, ""]
    return lines[:-1]


def main() -> None:
    """Start a cluster, write the picture, and remove the cluster."""
    try:
        nodes = cluster.up(Request(_CLUSTER, Shape(1, 1), _VERSION, (_VERSION,), packages="none"))
        PICTURE.write_text(svg(record_drain(Access(nodes), nodes.kubeconfig)), encoding="utf-8")
    finally:
        cluster.down(_CLUSTER)


if __name__ == "__main__":
    main()

"""Format metrics for Prometheus.

Source: Prometheus, "Exposition formats", text format 0.0.4: `HELP` and `TYPE` appear once before all lines of a metric,
the file ends with a line feed, and backslash, quote and line feed are escaped in labels. node_exporter's README,
"Textfile Collector": it reads `*.prom` at any moment, and rejects timestamps and duplicate series.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Mapping

_NAME = r"[a-zA-Z_:][a-zA-Z0-9_:]*"
_LABEL = r'[a-zA-Z_][a-zA-Z0-9_]*="(?:[^"\\]|\\[\\"n])*"'
#: A `# HELP` or `# TYPE` comment, or a sample: `NAME{LABELS} VALUE`.
_LINE = re.compile(
    rf"# (?P<comment>HELP|TYPE) (?P<described>{_NAME}) .+"
    rf"|(?P<name>{_NAME})(?P<labels>\{{{_LABEL}(?:,{_LABEL})*\}})? (?:[-+]?[0-9][-+.0-9e]*|NaN|[-+]Inf)"
)


def gauge(name: str, text: str, samples: Iterable[tuple[Mapping[str, str], float | None]]) -> str:
    """Return the lines of a gauge; "" if no value is known.

    `samples` has labels and values. None, negative and infinite values are left out.
    """
    known = [(labels, number) for labels, value in samples if (number := _number(value))]
    if not known:
        return ""
    lines = [f"# HELP {name} {text}", f"# TYPE {name} gauge"]
    for labels, number in known:
        pairs = ",".join(f'{label}="{escaped(value)}"' for label, value in labels.items())
        lines.append(f"{name}{{{pairs}}} {number}")
    return "".join(f"{line}\n" for line in lines)


def merge(previous: str, new: str, *, without: Collection[str] = ()) -> str:
    """Add metrics to the text of a file. The same metrics with the same labels are replaced, all others stay.

    Damaged lines of `previous` are dropped, and so are the series in `without` (names with their labels).
    """
    metrics: dict[str, dict[str, str]] = {}  # metric name -> its lines, by `HELP`, `TYPE` or labels
    for text, dropped in ((previous, without), (new, ())):
        for line in text.split("\n")[:-1]:  # the rest after the last line feed was cut off
            parts = _LINE.fullmatch(line)
            series = line.rpartition(" ")[0]
            if parts and series not in dropped:
                metric_lines = metrics.setdefault(parts["described"] or parts["name"], {})
                metric_lines[parts["comment"] or parts["labels"] or ""] = line
    merged: list[str] = []
    for metric_lines in metrics.values():
        comments = [line for line in metric_lines.values() if line.startswith("#")]
        samples = [line for line in metric_lines.values() if not line.startswith("#")]
        if samples:
            merged += comments + samples
    return "".join(f"{line}\n" for line in merged)


def escaped(value: str) -> str:
    """Return the value of a label as it is written."""
    # Python keeps bytes of a path that are not UTF-8 as lone surrogates, which Prometheus rejects.
    valid = value.encode("utf-8", "replace").decode()
    return valid.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _number(value: float | None) -> str:
    if value is None or not math.isfinite(value) or value < 0:
        return ""
    return str(int(value)) if value == int(value) and value < 10**19 else repr(value)

"""Format metrics for Prometheus.

Source: Prometheus, "Exposition formats", text format 0.0.4: `HELP` and `TYPE` appear once before all lines of a metric,
the file ends with a line feed, and backslash, quote and line feed are escaped in labels. node_exporter's README,
"Textfile Collector": it reads `*.prom` at any moment, and rejects timestamps and duplicate series.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

_NAME = r"[a-zA-Z_:][a-zA-Z0-9_:]*"
_LABEL = r'[a-zA-Z_][a-zA-Z0-9_]*="(?:[^"\\]|\\[\\"n])*"'
_LABELS = rf"\{{{_LABEL}(?:,{_LABEL})*\}}"  # {node="a",role="b"}
_NUMBER = r"[-+]?[0-9]+(?:\.[0-9]*)?(?:e[-+]?[0-9]+)?"
_VALUE = rf"(?:{_NUMBER}|NaN|[-+]Inf)"
_COMMENT_LINE = re.compile(rf"# (?P<keyword>HELP|TYPE) (?P<metric>{_NAME}) .+")
_SAMPLE_LINE = re.compile(rf"(?P<metric>{_NAME})(?:{_LABELS})? {_VALUE}")
#: Larger floats are written with an exponent, instead of with twenty digits or more.
_MAX_PLAIN_INTEGER = 10**19 - 1
#: How much of a CA's checksum identifies it, in labels and on screens.
CA_CHARACTERS = 8


def ca_label(ca_sha256: str) -> dict[str, str]:
    """Return the label that separates clusters with the same name or context, as kubeadm's defaults are."""
    return {"ca": ca_sha256[:CA_CHARACTERS]} if ca_sha256 else {}


def gauge(name: str, text: str, samples: Iterable[tuple[Mapping[str, str], float | None]]) -> str:
    """Return the lines of a gauge; "" if no value is known.

    `samples` has labels and values. None, negative and infinite values are left out.
    """
    sample_lines = [
        f"{name}{_format_labels(labels)} {_format_value(value)}"
        for labels, value in samples
        if value is not None and math.isfinite(value) and value >= 0
    ]
    if not sample_lines:
        return ""
    lines = [f"# HELP {name} {text}", f"# TYPE {name} gauge", *sample_lines]
    return "".join(f"{line}\n" for line in lines)


@dataclass(frozen=True, slots=True)
class _MetricLine:
    metric: str
    key: str  # unique within the metric: `HELP`, `TYPE`, or a sample's name with its labels
    text: str


def _valid_lines(text: str) -> Iterator[_MetricLine]:
    *complete_lines, _cut_off = text.split("\n")
    for line in complete_lines:
        if comment := _COMMENT_LINE.fullmatch(line):
            yield _MetricLine(metric=comment["metric"], key=comment["keyword"], text=line)
        elif sample := _SAMPLE_LINE.fullmatch(line):
            series, _, _value = line.rpartition(" ")
            yield _MetricLine(metric=sample["metric"], key=series, text=line)


def merge(previous: str, new: str, *, without: Collection[str] = ()) -> str:
    """Add metrics to the text of a file. The same metrics with the same labels are replaced, all others stay.

    Damaged lines of `previous` are dropped, and so are the series in `without` (names with their labels).
    """
    kept = [line for line in _valid_lines(previous) if line.key not in without]
    metrics: dict[str, dict[str, str]] = {}  # metric name -> its lines, by their keys
    for parsed in (*kept, *_valid_lines(new)):
        metrics.setdefault(parsed.metric, {})[parsed.key] = parsed.text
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


def _format_labels(labels: Mapping[str, str]) -> str:
    pairs = ",".join(f'{label}="{escaped(value)}"' for label, value in labels.items())
    return "{" + pairs + "}" if pairs else ""


def _format_value(value: float) -> str:
    is_plain_integer = value == int(value) and value <= _MAX_PLAIN_INTEGER
    return str(int(value)) if is_plain_integer else repr(value)

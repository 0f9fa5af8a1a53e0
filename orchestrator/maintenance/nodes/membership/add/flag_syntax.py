"""The syntax of the values of --label, --taint and --accept."""

from __future__ import annotations

import re
from collections.abc import Sequence

from orchestrator.errors import BadUsage

#: Source: Kubernetes, "Labels and Selectors", syntax; "Taints and Tolerations", effects.
_PREFIX = r"[a-z0-9](?:[-a-z0-9.]{0,251}[a-z0-9])?"  # `example.com`
_NAME = r"[A-Za-z0-9](?:[-\w.]{0,61}[A-Za-z0-9])?"  # `disk`
_KEY = f"(?:{_PREFIX}/)?{_NAME}"  # `disk` or `example.com/disk`
_VALUE = f"(?:{_NAME})?"
_LABEL = re.compile(f"{_KEY}={_VALUE}", re.ASCII)
_TAINT = re.compile(f"{_KEY}(?:={_VALUE})?:(?:NoSchedule|PreferNoSchedule|NoExecute)", re.ASCII)

#: A name such as `Port-6443`, but not `all`, which would also hide unexpected failures.
_PREFLIGHT_CHECK = re.compile("(?!(?i:all)$)[A-Za-z][A-Za-z0-9_.-]*")


def check_labels_and_taints(labels: Sequence[str], taints: Sequence[str]) -> None:
    """Refuse malformed values of --label and --taint."""
    _check_form("--label", labels, _LABEL, "disk=ssd")
    _check_form("--taint", taints, _TAINT, "gpu=yes:NoSchedule")


def check_preflight_names(names: Sequence[str]) -> None:
    """Refuse malformed names of kubeadm's preflight checks."""
    _check_form("--accept", names, _PREFLIGHT_CHECK, "SystemVerification")


def _check_form(flag: str, values: Sequence[str], form: re.Pattern[str], example: str) -> None:
    for value in values:
        if not form.fullmatch(value):
            raise BadUsage(f'invalid {flag} "{value}"', remedy=f"for example {flag} {example}")

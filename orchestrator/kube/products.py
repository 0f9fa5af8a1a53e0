"""Look up what `products.toml` says about a pod, unless its annotations override that.

That file lists what the forecast of a drain cannot see in the pod specs of well-known software. For example, the
emptyDir volume `data` of Argo CD's Redis is only a cache, and Strimzi gives a new pod the name of the old one.
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterable, Mapping
from enum import StrEnum
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

import msgspec

from orchestrator.formats.decoding import convert
from orchestrator.kube.model import EmptyDirContent, OwnerRef, Pod
from orchestrator.messages.text import shorten

#: What a person has to do after the pod restarts; "" for nothing.
MANUAL_STEP_ANNOTATION = "kube-orchestrator.io/manual-step"
_MAX_STEP_LENGTH = 120


class Trait(StrEnum):
    """A behavior that a pod's spec does not show. The annotation `kube-orchestrator.io/VALUE` sets or clears it."""

    KEEPS_NAME = "keeps-name"  # its replacement has the same name, so it cannot start until the pod is gone
    RECREATED = "recreated"  # its operator replaces it, as a built-in controller would
    RESTARTED_BY_OPERATOR = "restarted-by-operator"  # after a denied eviction, even if it is the only instance
    RUNS_FOREVER = "runs-forever"  # despite its restartPolicy
    SERVES_VOLUMES = "serves-volumes"  # other pods need it for their volumes


_TRAIT_ANNOTATIONS = {f"kube-orchestrator.io/{trait}": trait for trait in Trait}


class _ManualStep(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    container: str
    step: str
    unless: tuple[str, ...]  # patterns of container and variable names that show that the step is automated


class _Products(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="kebab"):
    scratch: dict[str, list[str]]  # `APP` or `APP/COMPONENT` -> patterns of volume names
    replicated: dict[str, list[str]]  # the same
    traits: dict[Trait, frozenset[str]]  # the controllers whose pods have each trait, as `KIND` or `KIND.GROUP`
    manual_step: dict[str, _ManualStep]  # by app


@cache
def _products() -> _Products:
    text = Path(__file__).with_name("products.toml").read_text(encoding="utf-8")
    return convert(tomllib.loads(text), _Products)


def _app(labels: Mapping[str, str]) -> str:
    return labels.get("app.kubernetes.io/name") or labels.get("app", "")


def known_content(volume: str, labels: Mapping[str, str]) -> EmptyDirContent | None:
    """Return what a pod with these labels keeps in an emptyDir volume; None if the volume is not listed."""
    app = _app(labels)
    products = _products()
    component = f"{app}/{labels.get('app.kubernetes.io/component', '')}"
    tables = {EmptyDirContent.SCRATCH: products.scratch, EmptyDirContent.REPLICATED: products.replicated}
    for content, table in tables.items():
        patterns = [*table.get(app, ()), *table.get(component, ())]
        if any(fnmatchcase(volume, pattern) for pattern in patterns):
            return content
    return None


def read_trait_overrides(annotations: Mapping[str, str]) -> tuple[tuple[str, bool], ...]:
    """Return the traits that the annotations set or clear. Values other than `true` and `false` are ignored."""
    overrides = []
    for key, trait in _TRAIT_ANNOTATIONS.items():
        value = annotations.get(key, "").lower()
        if value in ("true", "false"):
            overrides.append((trait, value == "true"))
    return tuple(overrides)


def has_trait(pod: Pod, trait: Trait) -> bool:
    """Return whether the pod has the trait, by its annotation or else by the kind of its controller."""
    default = pod.controller is not None and _controller_has_trait(pod.controller, trait)
    return dict(pod.trait_overrides).get(trait, default)


def _controller_has_trait(controller: OwnerRef, trait: Trait) -> bool:
    kinds = _products().traits[trait]
    group, _, _ = controller.api_version.partition("/")
    return controller.kind in kinds or f"{controller.kind}.{group}" in kinds


def manual_step(labels: Mapping[str, str], annotations: Mapping[str, str], names: Iterable[str]) -> str:
    """Return what a person has to do after a pod restarts, or "".

    `names` are the names of the pod's containers and of their environment variables.
    """
    if MANUAL_STEP_ANNOTATION in annotations:
        printable = "".join(char if char.isprintable() else " " for char in annotations[MANUAL_STEP_ANNOTATION])
        return shorten(" ".join(printable.split()), _MAX_STEP_LENGTH)
    known = _products().manual_step.get(_app(labels))
    if known is None:
        return ""
    present = set(names)
    is_automated = any(fnmatchcase(name, pattern) for name in present for pattern in known.unless)
    return known.step if known.container in present and not is_automated else ""

"""Tell emptyDir volumes that hold data from scratch space. One that is not recognized counts as data."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping
from fnmatch import fnmatchcase
from functools import cache, lru_cache
from pathlib import Path

from orchestrator.kube.model import EmptyDirContent

#: Lists a pod's emptyDir volumes that hold data, separated by commas. All others are scratch space.
DATA_ANNOTATION = "kube-orchestrator.io/data-volumes"
_TEMPORARY = re.compile(r"\b(tmp|tmpfs|temp|cache|scratch|shm|run|sockets?|istio)\b")
_DATA = re.compile(r"(data|db|database|storage|uploads|wal)$")
#: What programs and init containers write at each start.
_GENERATED = re.compile(r"\b(bin|certs?|conf|config|etc|logs?|plugins?|static|tls|token|working)\b| /home/[^/]+$")


def content_of(volume: str, path: str, labels: Mapping[str, str], annotations: Mapping[str, str]) -> EmptyDirContent:
    """Return what a pod keeps in the volume that it mounts at `path`."""
    if DATA_ANNOTATION in annotations:
        is_listed = volume in re.split(r"[\s,;]+", annotations[DATA_ANNOTATION].lower())
        return EmptyDirContent.DATA if is_listed else EmptyDirContent.SCRATCH
    return _guess(labels.get("app.kubernetes.io/name") or labels.get("app", ""), volume, path.rstrip("/"))


@lru_cache(maxsize=4096)
def _guess(app: str, volume: str, path: str) -> EmptyDirContent:
    for content, volumes in _products().items():
        if any(fnmatchcase(volume, pattern) for pattern in volumes.get(app, ())):
            return EmptyDirContent(content)
    text = f"{volume} {path}".lower().replace("_", "-")
    is_scratch = _TEMPORARY.search(text) or (_GENERATED.search(text) and not _DATA.search(text))
    return EmptyDirContent.SCRATCH if is_scratch else EmptyDirContent.DATA


@cache
def _products() -> Mapping[str, Mapping[str, list[str]]]:
    return tomllib.loads(Path(__file__).with_name("products.toml").read_text(encoding="utf-8"))

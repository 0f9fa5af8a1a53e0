"""Tell emptyDir volumes that hold data from scratch space. One that is not recognized counts as data."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache

from orchestrator.kube.model import EmptyDirContent
from orchestrator.kube.products import known_content

#: Lists a pod's emptyDir volumes that hold data, separated by commas. All others are scratch space.
DATA_ANNOTATION = "kube-orchestrator.io/data-volumes"
_TEMPORARY = re.compile(r"\b(tmp|tmpfs|temp|scratch|shm|run|sockets?|istio)\b")
_DATA = re.compile(r"(data|db|database|storage|uploads|wal)$")
#: What programs and init containers write at each start, or fetch again. `NAME.d` is a directory of drop-in files.
_GENERATED = re.compile(
    r"\b(bin|cache|certs?|conf|config|etc|logs?|plugins?|sigstore|static|tls|token|working)\b| /home/[^/]+$|\.d$"
)
#: Many images, such as Home Assistant's, keep all their state here, including databases.
_STATE_DIRECTORY = "/config"


def content_of(
    volume: str, path: str, labels: Mapping[str, str], annotations: Mapping[str, str], *, shared: bool
) -> EmptyDirContent:
    """Return what a pod keeps in the volume that it mounts at `path`. `shared`: several containers mount it."""
    if DATA_ANNOTATION in annotations:
        is_listed = volume in re.split(r"[\s,;]+", annotations[DATA_ANNOTATION].lower())
        return EmptyDirContent.DATA if is_listed else EmptyDirContent.SCRATCH
    return known_content(volume, labels) or _guess(volume, path.rstrip("/"), shared=shared)


@lru_cache(maxsize=4096)
def _guess(volume: str, path: str, *, shared: bool) -> EmptyDirContent:
    name_and_path = f"{volume} {path}".lower().replace("_", "-")
    if _TEMPORARY.search(name_and_path):
        return EmptyDirContent.SCRATCH
    is_named_as_data = _DATA.search(volume) and not _GENERATED.search(volume) and volume != "metadata"
    # If a second container mounts such a volume, it usually generates the content.
    is_own_state = not shared and (is_named_as_data or path == _STATE_DIRECTORY)
    is_mounted_as_data = _DATA.search(name_and_path)  # the pattern matches only at the end
    if is_own_state or is_mounted_as_data:
        return EmptyDirContent.DATA
    return EmptyDirContent.SCRATCH if _GENERATED.search(name_and_path) else EmptyDirContent.DATA

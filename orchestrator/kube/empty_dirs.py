"""Tell emptyDir volumes that hold data from scratch space. One that is not recognized counts as data.

Evicting a pod deletes its emptyDir volumes, and the forecast of a drain reports the data that would be lost.
The pod's annotation takes precedence, then the list of known products, and then a guess from the name and the path.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache

from orchestrator.kube.model import EmptyDirContent
from orchestrator.kube.products import known_content

#: Lists a pod's emptyDir volumes that hold data, separated by commas. All others are scratch space.
DATA_ANNOTATION = "kube-orchestrator.io/data-volumes"
_TEMPORARY = re.compile(r"\b(tmp|tmpfs|temp|scratch|shm|run|sockets?|istio)\b")
_DATA_SUFFIX = re.compile(r"(data|db|database|storage|uploads|wal)$")
#: What programs and init containers write at each start, or fetch again.
_GENERATED = re.compile(r"\b(bin|cache|certs?|conf|config|etc|logs?|plugins?|sigstore|static|tls|token|working)\b")
_HOME_DIRECTORY = re.compile(r"/home/[^/]+")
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
    """Guess from the volume's name and mount path. Signs of data override signs of generated files."""
    if _is_temporary(volume, path):
        return EmptyDirContent.SCRATCH
    if _is_generated(volume, path) and not _is_data(volume, path, shared=shared):
        return EmptyDirContent.SCRATCH
    return EmptyDirContent.DATA


def _is_temporary(volume: str, path: str) -> bool:
    return _matches(_TEMPORARY, volume) or _matches(_TEMPORARY, path)


def _is_generated(volume: str, path: str) -> bool:
    if _matches(_GENERATED, volume) or _matches(_GENERATED, path):  # such as `nginx-cache` or /var/log
        return True
    if _HOME_DIRECTORY.fullmatch(path.lower()):
        return True
    return path.lower().endswith(".d")  # drop-in files, such as /docker-entrypoint.d


def _is_data(volume: str, path: str, *, shared: bool) -> bool:
    if _matches(_DATA_SUFFIX, path):  # such as /etc/app/data
        return True
    if shared:  # one of the containers usually generates the content for the other
        return False
    if path == _STATE_DIRECTORY:
        return True
    if volume == "metadata":  # ends in "data", but is not data
        return False
    return _matches(_DATA_SUFFIX, volume) and not _matches(_GENERATED, volume)  # `app-data`, but not `cache-data`


def _matches(pattern: re.Pattern[str], text: str) -> bool:
    """Search without regard to case, and with underscores as word boundaries."""
    return bool(pattern.search(text.lower().replace("_", "-")))

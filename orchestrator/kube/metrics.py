"""Parse metrics of the API server. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping

_DEPRECATED = re.compile(r"^apiserver_requested_deprecated_apis\{([^}]*)\} ([0-9.e+]+)$", re.MULTILINE)
_OBJECTS = re.compile(
    r"^(?:apiserver_(?:resource|storage)_objects|etcd_object_counts)\{([^}]*)\} ([0-9.e+-]+)$", re.MULTILINE
)
_LABEL = re.compile(r'(\w+)="([^"]*)"')


def object_counts(metrics: str) -> Mapping[str, int]:
    """Return `RESOURCE.GROUP` -> the number of stored objects."""
    # Source: k8s.io/apiserver, `storage/etcd3/metrics`: `apiserver_resource_objects` has one label for the group and
    # one for the resource; the older `apiserver_storage_objects` has both in one label, and so has
    # `etcd_object_counts`, its name in 1.20.
    counts = {}
    for labels, value in _OBJECTS.findall(metrics):
        label = dict(_LABEL.findall(labels))
        name = ".".join(part for part in (label.get("resource", ""), label.get("group", "")) if part)
        counts[name] = int(float(value))
    return counts


def requested_deprecated_apis(metrics: str) -> tuple[str, ...]:
    """Return the deprecated APIs that clients requested, as `GROUP/VERSION/RESOURCE@REMOVED_RELEASE`."""
    # Source: the metric `apiserver_requested_deprecated_apis` is 1 for each API that was requested from this API server
    # since it started.
    apis = set()
    for labels, value in _DEPRECATED.findall(metrics):
        label = dict(_LABEL.findall(labels))
        if float(value):
            name = "/".join(label[key] for key in ("group", "version", "resource") if label.get(key))
            apis.add(f"{name}@{label.get('removed_release', '')}")
    return tuple(sorted(apis))

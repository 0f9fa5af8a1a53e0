"""Decode a ConfigMap as the API server stores it."""

from __future__ import annotations

from orchestrator.maintenance.backups.format.mvcc import fields

PROTOBUF_MAGIC = b"k8s\x00"
# The tag of a length-delimited field is 0x0A for field 1, and 0x12 for field 2.
# Source: protobuf's encoding, "Message structure".
#: Source: k8s.io/apimachinery, `runtime.Unknown`: the object is field 2, after `k8s` and a zero byte.
_WRAPPED_OBJECT = 0x12
#: Source: k8s.io/api, core/v1: `data` is field 2 of a ConfigMap.
_CONFIG_MAP_DATA = 0x12
_ENTRY_KEY = 0x0A
_ENTRY_VALUE = 0x12


def config_map_data(value: bytes) -> dict[str, str]:
    """Parse the `data` of a ConfigMap that is stored as protobuf."""
    strings = {}
    for tag, start, stop in fields(value, len(PROTOBUF_MAGIC), len(value)):
        if tag != _WRAPPED_OBJECT:
            continue
        for entry_tag, entry_start, entry_stop in fields(value, start, stop):
            if entry_tag == _CONFIG_MAP_DATA:
                key, text = _map_entry(value, entry_start, entry_stop)
                strings[key] = text
    return strings


def _map_entry(message: bytes, start: int, stop: int) -> tuple[str, str]:
    """Parse the key and the value of one entry of a protobuf map."""
    by_tag = {tag: message[begin:end].decode() for tag, begin, end in fields(message, start, stop)}
    return by_tag.get(_ENTRY_KEY, ""), by_tag.get(_ENTRY_VALUE, "")

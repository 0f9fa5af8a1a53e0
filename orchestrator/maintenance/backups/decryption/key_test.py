"""Let a temporary API server decrypt objects of a snapshot, with the keys of its host.

This finds what key names do not show: a different secret under the same name, and a KMS plugin that is down or has
lost its key.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from orchestrator.cluster.facts.sections import sections
from orchestrator.engine.host import Host
from orchestrator.maintenance.backups.decryption.facts import DecryptionProblem, StoredObjects, wrong_secret
from orchestrator.maintenance.backups.drill.temporary_server import ServerLocation, run_on_temporary_server
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.shell import script
from orchestrator.text import shorten

_READ_SAMPLES = script(__file__, "read_samples.sh")
_ERROR_CHARACTERS = 160


@dataclass(frozen=True, slots=True)
class KeyTestResult:
    """If both fields are empty, the server decrypted every sample."""

    problem: DecryptionProblem | None = None
    not_tried: str = ""  # why the keys could not be tested


def try_keys(
    host: Host, snapshot: VerifiedSnapshot, location: ServerLocation, stored: Sequence[StoredObjects], path: str
) -> KeyTestResult:
    """Read one object for each resource and key. `path` is the EncryptionConfiguration on the host."""
    encrypted = {(objects.resource, objects.sample.name): objects for objects in stored if objects.cipher}
    lines = [f"{resource} {name} {objects.sample.namespace}" for (resource, name), objects in encrypted.items()]
    parts = sections(run_on_temporary_server(host, snapshot, location, _READ_SAMPLES, [path], lines))
    if "unreadable" in parts:
        section = parts["unreadable"][0]  # its heading has the resource and the name
        objects = encrypted[section.fields[0], section.fields[1]]
        error = shorten(section.text.rpartition("Internal error occurred: ")[2].strip(), _ERROR_CHARACTERS)
        return KeyTestResult(wrong_secret(objects, path, error))
    if "missing" in parts:
        return KeyTestResult(not_tried=f"{parts['missing'][0].fields[0]} is missing")
    return KeyTestResult() if "end" in parts else KeyTestResult(not_tried="a temporary API server did not respond")

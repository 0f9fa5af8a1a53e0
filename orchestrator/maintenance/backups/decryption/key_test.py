"""Let a temporary API server decrypt objects of a snapshot, with the keys of its host.

This finds what key names do not show: a different secret under the same name, and a KMS plugin that is down or has
lost its key.

A `StoredObjects` stands for all objects of one resource that use the same key. Only one of them, its sample, is read.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestrator.cluster.facts.sections import sections
from orchestrator.engine.host import Host
from orchestrator.maintenance.backups.decryption.facts import DecryptionProblem, StoredObjects, wrong_secret
from orchestrator.maintenance.backups.drill.temporary_server import ServerLocation, run_on_temporary_server
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.messages.text import shorten
from orchestrator.shell import script

_READ_SAMPLES = script(__file__, "read_samples.sh")
_ERROR_CHARACTERS = 160


@dataclass(frozen=True, slots=True)
class KeyTestResult:
    """If both fields are empty, the server decrypted every sample."""

    problem: DecryptionProblem | None = None
    why_untested: str = ""


@dataclass(frozen=True, slots=True)
class _SampleName:
    resource: str
    name: str


def try_keys(
    host: Host, snapshot: VerifiedSnapshot, location: ServerLocation, stored: Sequence[StoredObjects], path: str
) -> KeyTestResult:
    """Read one object for each resource and key. `path` is the EncryptionConfiguration on the host."""
    for batch in sample_batches(stored):
        result = _read_samples(host, snapshot, location, batch, path)
        if result.problem or result.why_untested:
            return result
    return KeyTestResult()


def sample_batches(stored: Sequence[StoredObjects]) -> list[dict[_SampleName, StoredObjects]]:
    """Group the encrypted samples by run of the script. Usually, one run is enough.

    The script reports a failure without the namespace, so samples with the same name need separate runs.
    """
    batches: list[dict[_SampleName, StoredObjects]] = [{}]
    for objects in stored:
        if not objects.cipher:
            continue
        sample = _SampleName(objects.resource, objects.sample.name)
        if sample in batches[-1]:
            batches.append({})
        batches[-1][sample] = objects
    return batches


def _read_samples(
    host: Host,
    snapshot: VerifiedSnapshot,
    location: ServerLocation,
    batch: Mapping[_SampleName, StoredObjects],
    config_path: str,
) -> KeyTestResult:
    lines = [f"{objects.resource} {objects.sample.name} {objects.sample.namespace}" for objects in batch.values()]
    output = run_on_temporary_server(
        host, snapshot, location, _READ_SAMPLES, arguments=[config_path], api_server_input=lines
    )
    parts = sections(output)
    if "unreadable" in parts:
        section = parts["unreadable"][0]
        resource, name = section.fields[:2]
        unreadable = batch[_SampleName(resource, name)]
        error = shorten(section.text.rpartition("Internal error occurred: ")[2].strip(), _ERROR_CHARACTERS)
        return KeyTestResult(wrong_secret(unreadable, config_path, error))
    if "missing" in parts:
        binary = parts["missing"][0].fields[0]
        return KeyTestResult(why_untested=f"{binary} is missing")
    return KeyTestResult() if "end" in parts else KeyTestResult(why_untested="a temporary API server did not respond")

"""Work out the manifest that a static pod gets in a rollback: the older version, with the current settings. Pure.

The current manifest is kept, with these changes:

- It gets the older image, and the settings that the upgrade has overwritten.
- It loses the flag and the environment variable with which a trial emulates the old version.
- It gets the older kubeadm's defaults (`with_kubeadm_defaults_of`). For example, probes refer to their port by number
  before 1.34.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import yaml

from orchestrator.cluster.facts import emulation
from orchestrator.kube.flags import join_flag_values
from orchestrator.kube.versions import Version
from orchestrator.maintenance.exports.compare import compare_objects
from orchestrator.maintenance.kubeadm.edits.older_manifests import (
    Pod,
    set_list,
    with_kubeadm_defaults_of,
    with_kubeadm_defaults_of_version,
)
from orchestrator.maintenance.kubeadm.edits.patches import with_settings
from orchestrator.maintenance.kubeadm.edits.settings import Edit, component_container, normalized_pod
from orchestrator.messages.text import without_passwords


@dataclass(frozen=True, slots=True)
class OlderManifest:
    """The manifest of a static pod for the version before an upgrade."""

    text: str
    image: str
    flags: tuple[str, ...]  # such as `--v=2`
    changes: tuple[str, ...]  # how its settings differ from kubeadm's backup, one per line; () if there is no backup


def with_current_settings(current: str, backup_text: str, overwritten: Sequence[Edit] = ()) -> OlderManifest:
    """Combine the current manifest with kubeadm's backup of the older one. Raise ValueError if one is not a pod.

    `overwritten` has the old values of the settings that the upgrade itself has changed. If no setting differs,
    the text is exactly that of the backup.
    """
    pod = _load(current)
    old = _load(backup_text)
    _end_trial(pod)
    pod = with_settings(overwritten, with_kubeadm_defaults_of(pod, old))
    container = component_container(pod)
    container["image"] = component_container(old)["image"]
    changes = tuple(_describe_changes(old, pod))
    return OlderManifest(
        emulation.dump_as_kubeadm(pod) if changes else backup_text, container["image"], _flags(pod), changes
    )


def from_current_manifest(current: str, version: Version) -> OlderManifest:
    """Convert the current manifest to an older Kubernetes version. Raise ValueError if it is not a pod."""
    pod = _load(current)
    _end_trial(pod)
    pod = with_kubeadm_defaults_of_version(pod, version)
    container = component_container(pod)
    without_digest, _, _ = container["image"].partition("@")  # a digest would select the newer image
    repository, _, _tag = without_digest.rpartition(":")
    container["image"] = f"{repository}:{version}"
    return OlderManifest(emulation.dump_as_kubeadm(pod), container["image"], _flags(pod), ())


def _load(text: str) -> Pod:
    # Parse errors quote the text, which may contain a password.
    try:
        pod: Pod = yaml.safe_load(text)
        valid = _has_expected_types(pod)
    except yaml.YAMLError, LookupError, TypeError, ValueError:
        valid = False
    if not valid:
        raise ValueError("it is not a valid pod with a command and an image")
    pod.setdefault("metadata", {})
    return pod


def _has_expected_types(pod: Pod) -> bool:
    container = component_container(pod)
    strings = [container["image"], *container["command"], *container.get("args", ())]
    mappings = [
        pod.get("metadata", {}),
        *(pod["spec"].get("volumes") or ()),
        *(container.get("env") or ()),
        *(container.get("ports") or ()),
        *(container.get("volumeMounts") or ()),
    ]
    return all(isinstance(each, str) for each in strings) and all(isinstance(each, dict) for each in mappings)


def _flags(pod: Pod) -> tuple[str, ...]:
    container = component_container(pod)
    return join_flag_values((*container["command"][1:], *container.get("args", ())))


def _end_trial(pod: Pod) -> None:
    container = component_container(pod)
    container["command"] = [arg for arg in container["command"] if not arg.startswith(f"--{emulation.FLAG}=")]
    set_list(
        container,
        "env",
        [each for each in container.get("env") or () if each.get("name") != emulation.TRIAL_START_VARIABLE],
    )


def _describe_changes(old: Pod, new: Pod) -> Iterator[str]:
    """List flags with their values, and other fields without: variables may contain passwords."""
    old_flags = _flags(old)
    new_flags = _flags(new)
    yield from (f"- {without_passwords(flag)}" for flag in old_flags if flag not in new_flags)
    yield from (f"+ {without_passwords(flag)}" for flag in new_flags if flag not in old_flags)
    old_fields = normalized_pod(_without_flags(old))
    new_fields = normalized_pod(_without_flags(new))
    for change in compare_objects(old_fields, new_fields, secret=False):
        if change.before is None:
            sign = "+"
        elif change.after is None:
            sign = "-"
        else:
            sign = "~"
        yield f"{sign} {change.path.removeprefix('spec.')}"


def _without_flags(pod: Pod) -> Pod:
    container = component_container(pod)
    bare = {**container, "command": container["command"][:1], "args": []}
    sidecars = [each for each in pod["spec"]["containers"] if each is not container]
    return {**pod, "spec": {**pod["spec"], "containers": [bare, *sidecars]}}

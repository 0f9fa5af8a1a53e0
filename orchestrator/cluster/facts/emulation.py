"""The version that a control plane emulates, in kubeadm's ClusterConfiguration, in manifests and in pods. Pure.

Source: KEP-4330, "Compatibility Versions". With `--emulated-version`, a component has the APIs, the feature gates and
the storage versions of that minor version. The version skew policy then counts the emulated version.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import yaml

from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, load_configuration
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.kube.versions import Version, minor, parse

FLAG = "emulated-version"
#: A variable of the API server. It holds the trial's start time, so that kubeadm keeps the time along with the flag.
SINCE = "ORCHESTRATOR_TRIAL_SINCE"
_TIME = "%Y-%m-%dT%H:%M:%SZ"
_SECTIONS = ("apiServer", "controllerManager", "scheduler")
#: Source: Kubernetes 1.36, `component-base/compatibility`: `1.36`, or pairs such as `kube=1.36,wardle=1.2`.
_VALUE = re.compile(r"(?:^|,)(?:kube=)?v?(\d+\.\d+)(?:,|$)")


@dataclass(frozen=True, slots=True)
class Trial:
    """An upgrade whose control plane behaves like the previous minor version."""

    emulated: Version  # that minor version, with the patch 0
    since: float | None  # seconds since the epoch; None if someone set the flag manually


def configured_trial(configuration: str) -> Trial | None:
    """Return the trial in a ClusterConfiguration; None without one."""
    server = (load_configuration(configuration) or {}).get("apiServer")
    arguments = server.get("extraArgs") if isinstance(server, dict) else None
    values = [entry.get("value") for entry in _entries(arguments) if entry.get("name") == FLAG]
    variables = server.get("extraEnvs") if isinstance(server, dict) else None
    since = next((entry.get("value") for entry in _entries(variables) if entry.get("name") == SINCE), "")
    return _trial(str(values[-1]), str(since)) if values else None


def running_trial(manifests: Iterable[Manifest]) -> Trial | None:
    """Return the trial of the first of these manifests that has one."""
    trials = (_trial(m.flag(FLAG), m.variables.get(SINCE, "")) for m in manifests if m.name in CONTROL_PLANE)
    return next(filter(None, trials), None)


def emulated_versions(manifests: Mapping[str, Manifest]) -> dict[str, str]:
    """Return each component of a control plane with the minor version that it emulates; "" if it emulates none."""
    trials = {name: running_trial([manifests[name]]) for name in CONTROL_PLANE if name in manifests}
    return {name: minor(trial.emulated) if trial else "" for name, trial in trials.items()}


def served_trial(settings: Iterable[Mapping[str, str]]) -> Trial | None:
    """Return the trial of the first API server that has one, from the flags and variables of their pods."""
    trials = (_trial(server.get(f"--{FLAG}", ""), server.get(SINCE, "")) for server in settings)
    return next(filter(None, trials), None)


def _trial(value: str, since: str) -> Trial | None:
    version = _VALUE.search(value)
    emulated = parse(version[1]) if version else None
    try:
        started_at = datetime.strptime(since, _TIME).replace(tzinfo=UTC).timestamp()
    except ValueError:
        started_at = None
    return Trial(emulated, started_at) if emulated else None


def with_emulation(configuration: str, emulated: str, since: float | None) -> str:
    """Make all components of a ClusterConfiguration emulate a minor version, such as `1.36`; with "", none."""
    loaded = load_configuration(configuration) or {}
    start = datetime.fromtimestamp(since, UTC).strftime(_TIME) if emulated and since is not None else ""
    for name in _SECTIONS:
        section = loaded[name] = loaded.get(name) or {}
        _set_entry(section, "extraArgs", FLAG, emulated)
        # Source: kubeadm.k8s.io/v1beta3 has a mapping of flags, and no variables.
        if str(loaded.get("apiVersion")).endswith("/v1beta3"):
            section["extraArgs"] = {entry["name"]: entry["value"] for entry in section.get("extraArgs", ())}
        elif name == "apiServer":
            _set_entry(section, "extraEnvs", SINCE, start)
    return dump_as_kubeadm(loaded)


def dump_as_kubeadm(document: object) -> str:
    """Write YAML as kubeadm does, so that it reads every value with the same type."""
    return yaml.dump(document, Dumper=_KubeadmDumper, allow_unicode=True, width=2**20)


def _set_entry(section: dict[str, Any], key: str, name: str, value: str) -> None:
    """Replace an entry in a list of names and values. An empty value removes the entry."""
    entries = [entry for entry in _entries(section.pop(key, None)) if entry.get("name") != name]
    if value:
        entries.append({"name": name, "value": value})
    if entries:
        section[key] = entries


def _entries(listed: Any) -> list[dict[str, Any]]:
    """Return `extraArgs` or `extraEnvs` as a list of names and values, even if it is v1beta3's mapping."""
    if isinstance(listed, dict):
        return [{"name": name, "value": value} for name, value in listed.items()]
    return [entry for entry in listed or () if isinstance(entry, dict)]


class _KubeadmDumper(yaml.SafeDumper):
    """Writes YAML as kubeadm does, so that finishing a trial restores the original text."""


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    """Put double quotes around text that could be read as a number, a boolean or a time."""
    # Source: go-yaml reads YAML 1.1 more broadly than PyYAML does: `y`, `n` and `1e3` are not strings there.
    is_ambiguous = re.fullmatch(r"(?i)|~|null|true|false|y|n|yes|no|on|off|[-+.]?\d[\d_.:+eTZ-]*|0[xo][\da-f]+", text)
    needs_quotes = is_ambiguous and text.count(".") < 2  # versions and IP addresses are never read as numbers
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, '"' if needs_quotes else None)


_KubeadmDumper.add_representer(str, _represent_text)

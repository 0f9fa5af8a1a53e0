"""The version that a control plane emulates, in kubeadm's ClusterConfiguration, in manifests and in pods. Pure.

A trial (`upgrade apply --trial`) runs the new binaries while they emulate the old version, so that it can be rolled
back without losing data.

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

from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, load_yaml_mapping
from orchestrator.cluster.facts.manifest import Manifest, value_at
from orchestrator.kube.versions import Version, minor, parse

FLAG = "emulated-version"
#: The trial's start time is in this environment variable of the API server, so that kubeadm keeps it with the flag.
TRIAL_START_VARIABLE = "ORCHESTRATOR_TRIAL_SINCE"
_TIME_FORMAT = "%Y-%m-%dT%H:%M:%SZ"
_SECTIONS = ("apiServer", "controllerManager", "scheduler")
#: Source: Kubernetes 1.36, `component-base/compatibility`: `1.36`, or pairs such as `kube=1.36,wardle=1.2`.
_FLAG_VALUE = re.compile(r"(?:^|,)(?:kube=)?v?(\d+\.\d+)(?:,|$)")


@dataclass(frozen=True, slots=True)
class Trial:
    """An upgrade whose control plane behaves like the previous minor version."""

    emulated: Version  # that minor version, with the patch 0
    since: float | None  # seconds since the epoch; None if someone set the flag manually


def configured_trial(configuration: str) -> Trial | None:
    """Return the trial in a ClusterConfiguration; None without one."""
    document = load_yaml_mapping(configuration)
    versions = _values_named(FLAG, value_at(document, "apiServer", "extraArgs"))
    start_times = _values_named(TRIAL_START_VARIABLE, value_at(document, "apiServer", "extraEnvs"))
    since = start_times[0] if start_times else ""
    return _parse_trial(versions[-1], since) if versions else None


def trial_in_manifests(manifests: Iterable[Manifest]) -> Trial | None:
    """Return the trial of the first of these manifests that has one."""
    trials = (
        _parse_trial(m.flag(FLAG), m.variables.get(TRIAL_START_VARIABLE, ""))
        for m in manifests
        if m.name in CONTROL_PLANE
    )
    return next(filter(None, trials), None)


def emulated_versions(manifests: Mapping[str, Manifest]) -> dict[str, str]:
    """Return each component of a control plane with the minor version that it emulates; "" if it emulates none."""
    trials = {name: trial_in_manifests([manifests[name]]) for name in CONTROL_PLANE if name in manifests}
    return {name: minor(trial.emulated) if trial else "" for name, trial in trials.items()}


def trial_in_pods(settings: Iterable[Mapping[str, str]]) -> Trial | None:
    """Return the trial of the first API server that has one, from the flags and variables of their pods."""
    trials = (_parse_trial(server.get(f"--{FLAG}", ""), server.get(TRIAL_START_VARIABLE, "")) for server in settings)
    return next(filter(None, trials), None)


def _parse_trial(value: str, since: str) -> Trial | None:
    version = _FLAG_VALUE.search(value)
    emulated = parse(version[1]) if version else None
    try:
        started_at = datetime.strptime(since, _TIME_FORMAT).replace(tzinfo=UTC).timestamp()
    except ValueError:
        started_at = None
    return Trial(emulated, started_at) if emulated else None


def with_emulation(configuration: str, emulated: str, since: float | None) -> str:
    """Make all components of a ClusterConfiguration emulate a minor version, such as `1.36`.

    An empty version removes the emulation.
    """
    loaded = load_yaml_mapping(configuration) or {}
    start = datetime.fromtimestamp(since, UTC).strftime(_TIME_FORMAT) if emulated and since is not None else ""
    # Source: kubeadm.k8s.io/v1beta3 has a mapping of flags, and no variables.
    is_v1beta3 = str(loaded.get("apiVersion")).endswith("/v1beta3")
    for name in _SECTIONS:
        section = loaded.get(name) or {}
        loaded[name] = section
        flags = _replace_entry(section.pop("extraArgs", None), FLAG, emulated)
        if is_v1beta3:
            section["extraArgs"] = {flag["name"]: flag["value"] for flag in flags}
        elif flags:
            section["extraArgs"] = flags
    if not is_v1beta3:
        api_server = loaded["apiServer"]
        variables = _replace_entry(api_server.pop("extraEnvs", None), TRIAL_START_VARIABLE, start)
        if variables:
            api_server["extraEnvs"] = variables
    return dump_as_kubeadm(loaded)


def dump_as_kubeadm(document: object) -> str:
    """Write YAML as kubeadm does, so that it reads every value with the same type."""
    return yaml.dump(document, Dumper=_KubeadmDumper, allow_unicode=True, width=2**20)


def _replace_entry(listed: Any, name: str, value: str) -> list[dict[str, Any]]:
    """Replace an entry in a list of names and values. An empty value removes the entry."""
    entries = [entry for entry in _entries(listed) if entry.get("name") != name]
    if value:
        entries.append({"name": name, "value": value})
    return entries


def _values_named(name: str, listed: Any) -> list[str]:
    return [str(entry.get("value")) for entry in _entries(listed) if entry.get("name") == name]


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
    is_keyword = re.fullmatch(r"~|null|true|false|y|n|yes|no|on|off", text, re.IGNORECASE)
    is_decimal_or_time = re.fullmatch(r"[-+.]?\d[\d_.:+eTZ-]*", text, re.IGNORECASE)  # `1.36`, `2026-03-14T09:30:05Z`
    is_hex_or_octal = re.fullmatch(r"0[xo][\da-f]+", text, re.IGNORECASE)
    is_ambiguous = not text or is_keyword or is_decimal_or_time or is_hex_or_octal
    needs_quotes = is_ambiguous and text.count(".") < 2  # versions and IP addresses are never read as numbers
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, '"' if needs_quotes else None)


_KubeadmDumper.add_representer(str, _represent_text)

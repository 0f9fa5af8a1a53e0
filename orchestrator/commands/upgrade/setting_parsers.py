"""Parse the flags, feature gates and YAML configuration of Kubernetes components. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any

import yaml

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.kube.flags import parse_flags
from orchestrator.maintenance.kubeadm.removed_apis import flag_name

#: `--name`, `--name=value` or `--name value` in an environment file. The value may be quoted.
_FLAG = re.compile(
    r"""
    (?<![\w-]) (--[a-zA-Z][\w-]*)   # the name, at the start of a word
    (?:
        (?: = | [ \t]+ ) [\\"']*    # the separator, and opening quotes, which may be escaped
        (?!-) ([^\s\\"']+)          # the value, unless it is the next flag
    )?
    """,
    re.VERBOSE,
)


def flags_in_env_file(environment_file: str) -> list[str]:
    """Return the flags in the text of an environment file, each as `--NAME` or `--NAME=VALUE`."""
    lines = (line for line in environment_file.splitlines() if not line.lstrip().startswith("#"))
    text = "\n".join(lines).replace("\\\n", "")  # a backslash continues the line
    return [f"{flag}={value}" if value else flag for flag, value in _FLAG.findall(text)]


def parse_feature_gates(arguments: Iterable[str]) -> dict[str, bool]:
    """Return the names and values in `--feature-gates`."""
    # Source: kube-apiserver's reference, `--feature-gates`: a gate may start with its component, by default `kube`.
    return {name.removeprefix("kube:"): value for name, value in parse_switches(arguments, "--feature-gates").items()}


def parse_switches(arguments: Iterable[str], flag: str) -> dict[str, bool]:
    """Return the names and values in a flag such as `--feature-gates=A=true,B=false`."""
    values = [value for name, value in parse_flags(arguments) if flag_name(f"--{name}") == flag]
    switches = {}
    for item in filter(None, ",".join(values).split(",")):
        name, _, value = item.partition("=")
        switches[name.strip()] = value.strip().lower() in ("true", "t", "1")
    return switches


def manifest_flags(manifest: Manifest | None) -> list[str]:
    """Return a static pod's flags, each as `--NAME=VALUE`."""
    return [f"--{name}={value}" for name, value in manifest.flags] if manifest else []


def parse_extra_args(arguments: Any) -> list[str]:
    """Return the flags of an `extraArgs`."""
    # Source: `extraArgs` is a mapping in kubeadm.k8s.io/v1beta3, and a list of names and values in v1beta4.
    if isinstance(arguments, dict):
        return [f"--{name}={value}" for name, value in arguments.items()]
    return [
        f"--{argument.get('name')}={argument.get('value')}"
        for argument in arguments or ()
        if isinstance(argument, dict)
    ]


def yaml_section(yaml_text: str | None, *keys: str) -> Mapping[str, Any]:
    """Return the mapping under these nested keys; {} if there is no such mapping, or the YAML is invalid."""
    section = parse_mapping(yaml_text or "") or {}
    for key in keys:
        value = section.get(key)
        section = value if isinstance(value, dict) else {}
    return section


@cache  # several checks read the same text, and most nodes have the same one
def parse_mapping(text: str) -> Mapping[str, Any] | None:
    """Parse YAML. Return {} for an empty text, and None if it is invalid or not a mapping."""
    try:
        content = yaml.safe_load(text)
    except yaml.YAMLError:
        return None
    if not content:
        return {}
    return content if isinstance(content, dict) else None

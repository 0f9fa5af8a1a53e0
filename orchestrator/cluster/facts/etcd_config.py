"""The file of etcd's `--config-file`, as YAML or JSON. This is the only code that parses one. Pure.

Scripts on the host need its values, such as the data directory, but do not parse YAML. So the file is read with
ETCD_CONFIGS, and its values are passed back to them in an environment variable.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from orchestrator.cluster.facts.manifest import load_document
from orchestrator.cluster.facts.sections import Query, sections
from orchestrator.shell import script

#: Not made with `define`, because the answers of those queries are recorded, and this one may contain passwords.
ETCD_CONFIGS = Query("etcd-configs", script(__file__, "read_etcd_configs.sh"), 30.0)
#: The variable that `etcd_config_values.sh` reads.
CONFIG_VALUES_VARIABLE = "ORCHESTRATOR_ETCD_CONFIG_VALUES"
#: Source: etcd's `etcd.conf.yml.sample`: the keys have the names of the flags, those for TLS in two sections.
#: Section -> the prefix of its flags.
_TLS_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}
#: The flags whose values scripts get. They become arguments of `env`, so none of them may hold a secret.
_PUBLIC_FLAGS = frozenset({
    "advertise-client-urls", "cert-file", "client-cert-auth", "data-dir", "discovery-srv", "force-new-cluster",
    "initial-advertise-peer-urls", "initial-cluster", "key-file", "listen-client-urls", "listen-metrics-urls",
    "listen-peer-urls", "name", "peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "quota-backend-bytes",
    "trusted-ca-file", "wal-dir",
})  # fmt: skip


def parse_etcd_configs(answer: str) -> dict[str, str]:
    """Return the text of each file in the answer to ETCD_CONFIGS, by the process ID or unit that uses it."""
    return {section.fields[0]: section.text for section in sections(answer).get("file", ())}


def config_flags(text: str) -> dict[str, str]:
    """Return the file's settings by the names of their flags, without lists and empty values."""
    settings: dict[str, object] = {}
    for name, value in load_document(text).items():
        if name in _TLS_SECTIONS and isinstance(value, dict):
            settings |= {f"{_TLS_SECTIONS[name]}{key}": each for key, each in value.items()}
        else:
            settings[str(name)] = value
    return {
        name: str(value).lower() if isinstance(value, bool) else str(value).strip()
        for name, value in settings.items()
        if value not in (None, "") and not isinstance(value, dict | list)
    }


def script_values(configs: Mapping[str, str]) -> str:
    """Return the lines `SOURCE FLAG VALUE` for `etcd_config_values.sh`. SOURCE is a process ID or a unit."""
    lines = []
    for source, text in configs.items():
        for name, value in config_flags(text).items():
            public_value = value if name in _PUBLIC_FLAGS else "***"
            lines.append(f"{source} {name} {public_value}")
    return "\n".join(line for line in lines if line.isprintable())


def joining_config(text: str, initial_cluster: str) -> str:
    """Return the file with which the member joins an existing cluster. It is JSON, which etcd reads as YAML."""
    settings = {**load_document(text), "initial-cluster": initial_cluster, "initial-cluster-state": "existing"}
    return json.dumps(settings, indent=2, default=str) + "\n"

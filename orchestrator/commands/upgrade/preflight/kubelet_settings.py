"""Find the settings that the new kubelet will have, and those that it will reject. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.commands.upgrade.chores.facts import KUBELET_ENV
from orchestrator.commands.upgrade.chores.table import dead_flags
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.kubelet_check_steps import EDIT_KUBELET_CONFIG
from orchestrator.commands.upgrade.preflight.removal_findings import (
    REMOVED_FEATURE_GATES,
    REMOVED_FLAGS,
    removal_finding,
)
from orchestrator.commands.upgrade.setting_parsers import (
    flags_in_env_file,
    parse_feature_gates,
    parse_mapping,
    yaml_section,
)
from orchestrator.kube.versions import Version
from orchestrator.maintenance.kubeadm import removed_apis
from orchestrator.maintenance.kubeadm.edits.queries import KUBELET_CONFIG
from orchestrator.maintenance.kubeadm.edits.settings import KUBELET
from orchestrator.maintenance.kubeadm.removed_apis import flag_name
from orchestrator.maintenance.preflight import Check, Finding, Severity

INVALID_KUBELET_CONFIG = Check("KubeletConfig", Severity.ERROR, "a kubelet's configuration is invalid")

_UNIT = "the kubelet's unit (`systemctl cat kubelet`)"


def kubelets(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find flags and feature gates that keep the new kubelet from starting."""
    target = facts.target
    if target is None:
        return
    for host in facts.hosts_to_upgrade:
        files_by_flag = _kubelet_flags(host)
        for removed in removed_apis.removed_flags(files_by_flag.keys(), target):
            files = files_by_flag[removed.name]
            if files == [KUBELET_ENV] and removed.name in dead_flags(target):
                continue  # the upgrade removes it
            if files == [_UNIT] and removed.name in _removed_by_stopped_run(host):
                continue  # if it is in the unit after all, `CheckKubelet` finds it before the drain
            remedy = f"remove {removed.name} from {' and '.join(files)} on {host.node}"
            yield removal_finding(REMOVED_FLAGS, host.node, "kubelet flag", removed, remedy)
        if _kubelet_config(host) is None:
            path = host.layout.kubelet_config
            text = f"{path} is not valid YAML, so it cannot be checked for removed settings"
            yield INVALID_KUBELET_CONFIG.finding(host.node, text, f"fix {path} on {host.node}")
        yield from _kubelet_gates(facts, host, target)


def _removed_by_stopped_run(host: HostFacts) -> frozenset[str]:
    """Return the flags that the running kubelet may still have, because an upgrade has stopped before its restart."""
    kubeadm, kubelet = host.kubeadm, host.running_kubelet_version
    return dead_flags(kubeadm) if kubeadm and kubelet and kubeadm > kubelet else frozenset()


def _kubelet_gates(facts: UpgradeFacts, host: HostFacts, target: Version) -> Iterator[Finding]:
    """Find feature gates that keep the new kubelet from starting: in its configuration, and in its flags."""
    config_gates = _next_kubelet_config(facts, host).get("featureGates") or {}
    for removed in removed_apis.rejected_gates({**config_gates, **_kubelet_flag_gates(host)}, target):
        remedy = f"remove {removed.name} from {_kubelet_gate_location(facts, host, removed.name)}"
        yield removal_finding(REMOVED_FEATURE_GATES, host.node, "kubelet feature gate", removed, remedy)


def _kubelet_flag_gates(host: HostFacts) -> dict[str, bool]:
    gates = parse_feature_gates(host.kubelet_args)
    # The next start reads the files, which may have changed since the last one.
    for file_gates in _gates_by_env_file(host).values():
        gates |= file_gates
    return gates


def _gates_by_env_file(host: HostFacts) -> dict[str, dict[str, bool]]:
    return {
        path: parse_feature_gates(flags_in_env_file(host.files.get(path, ""))) for path in host.layout.kubelet_env_files
    }


def _kubelet_gate_location(facts: UpgradeFacts, host: HostFacts, gate: str) -> str:
    """Return where the user has to remove a feature gate."""
    if gate in _kubelet_flag_gates(host):
        files = [path for path, gates in _gates_by_env_file(host).items() if gate in gates]
        return f"{' and '.join(files) or _UNIT} on {host.node}"
    if facts.keeps_edits and gate not in yaml_section(facts.kubelet_config, "featureGates"):
        # The gate is a manual edit of this node's file, which the upgrade would carry over.
        return f"{host.layout.kubelet_config} on {host.node}"
    return kubelet_config_location(host)


def _reads_kubeadm_config(host: HostFacts) -> bool:
    return host.layout.kubelet_config == KUBELET_CONFIG


def kubelet_config_location(host: HostFacts) -> str:
    """Return where a setting has to be changed so that the host's kubelet has it after the upgrade."""
    if _reads_kubeadm_config(host):
        return f"the kubelet ConfigMap: {EDIT_KUBELET_CONFIG}"
    return f"{host.layout.kubelet_config} on {host.node}"


def _kubelet_flags(host: HostFacts) -> Mapping[str, list[str]]:
    """Return kubelet flag -> the files that set it, or `_UNIT` if it is only among the running kubelet's arguments."""
    files_by_flag: dict[str, list[str]] = {}
    for path in host.layout.kubelet_env_files:
        for flag in flags_in_env_file(host.files.get(path, "")):
            files_by_flag.setdefault(flag_name(flag), []).append(path)
    for argument in host.kubelet_args:
        if argument.startswith("--"):
            files_by_flag.setdefault(flag_name(argument), [_UNIT])
    return files_by_flag


def _kubelet_config(host: HostFacts) -> Mapping[str, Any] | None:
    """Return the kubelet's configuration; empty without one, None if it is not valid YAML."""
    return parse_mapping(host.files.get(host.layout.kubelet_config, ""))


def _next_kubelet_config(facts: UpgradeFacts, host: HostFacts) -> Mapping[str, Any]:
    """Return the configuration of the new kubelet: the one that kubeadm will write, or else the host's own."""
    if KUBELET in (planned := facts.next_documents(host.node)):
        return planned[KUBELET]
    from_configmap = parse_mapping(facts.kubelet_config or "") if _reads_kubeadm_config(host) else None
    return from_configmap or _kubelet_config(host) or {}


def will_be_disabled(facts: UpgradeFacts, host: HostFacts, key: str, flag: str) -> bool:
    """Return whether a setting that defaults to true will be off, by the kubelet's flag or else its configuration."""
    values = [argument.partition("=")[2] for argument in host.kubelet_args if flag_name(argument) == flag]
    if values:
        return values[-1].lower() in ("false", "f", "0")
    return _next_kubelet_config(facts, host).get(key) is False

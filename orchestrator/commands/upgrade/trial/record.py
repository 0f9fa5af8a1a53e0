"""The options of a trial. Each control plane node stores them, so that any machine can end the trial with them.

A trial splits an upgrade in two: after `upgrade apply --trial`, the new control plane emulates the old version until
`upgrade finish`. Both commands run kubeadm, so the second one reuses options such as `--patches` from the first.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

import msgspec

from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.commands.upgrade.timeouts import KUBEADM_S
from orchestrator.errors import FactUnreadable
from orchestrator.formats.decoding import decoder
from orchestrator.kube.versions import minor
from orchestrator.maintenance.kubeadm.edits.queries import read_file

#: A file, because a restore of an older snapshot would delete a ConfigMap without ending the trial.
PATH = "/etc/kubernetes/upgrade-trial.json"


class TrialOptions(msgspec.Struct, frozen=True, rename="camel"):
    """How a trial was started."""

    emulated: str  # the minor version that the trial emulates, such as `1.36`
    patches: str = ""
    keep_edits_requested: bool = msgspec.field(default=False, name="keepEdits")
    renews_certificates: bool = msgspec.field(default=True, name="renews")
    close_connections: bool = True
    redirect_api_clients: bool = msgspec.field(default=True, name="detour")
    kubeadm_timeout_s: float = KUBEADM_S

    @classmethod
    def of(cls, options: UpgradeOptions, emulated: str) -> TrialOptions:
        """Return the options that the end of a trial reuses."""
        return cls(emulated, **{name: getattr(options, name) for name in _FLAGS})

    def encode(self) -> str:
        """Return the contents of the file."""
        return msgspec.json.encode(self).decode()


#: The fields that `TrialOptions` shares with `UpgradeOptions` -> their command-line flags.
_FLAGS = {
    "patches": "--patches",
    "keep_edits_requested": "--keep-edits",
    "renews_certificates": "--certificate-renewal",
    "close_connections": "--close-connections",
    "redirect_api_clients": "--detour",
    "kubeadm_timeout_s": "--kubeadm-timeout",
}


def read_options(reader: ClusterReader, control_planes: Iterable[str], trial: Trial) -> TrialOptions | None:
    """Return how a trial was started; None if an earlier release or somebody else started it."""
    for node in control_planes:
        if text := read_file(reader, node, PATH):
            try:
                stored = decoder(TrialOptions).decode(text)
            except msgspec.MsgspecError as err:
                remedy = "delete that file, and pass the trial's options again, such as --patches or --keep-edits"
                raise FactUnreadable(f"{node}: cannot parse {PATH}: {err}", remedy=remedy) from err
            if stored.emulated == minor(trial.emulated):  # otherwise the file belongs to a different trial
                return stored
    return None


def reuse_trial_options(
    reader: ClusterReader, options: UpgradeOptions, facts: UpgradeFacts, say: Callable[[str], None]
) -> UpgradeOptions:
    """Add what the user asked for when the trial in progress began, unless the command line overrides it."""
    control_planes = (host.node for host in facts.control_plane_hosts)
    stored = read_options(reader, control_planes, facts.trial) if facts.trial else None
    if stored is None:
        return options
    reused_values = {}
    reused_flags = []
    for field, flag in _FLAGS.items():
        trial_value = getattr(stored, field)
        if flag not in options.explicit_flags and trial_value != getattr(options, field):
            reused_values[field] = trial_value
            reused_flags.append(_as_flag(flag, trial_value))
    if reused_flags:
        say(f"Using the trial's options: {' '.join(reused_flags)}")
    return replace(options, **reused_values)


def _as_flag(flag: str, value: object) -> str:
    if isinstance(value, bool):
        return flag if value else flag.replace("--", "--no-")
    return f"{flag} {value:.0f}s" if isinstance(value, float) else f"{flag} {value}"

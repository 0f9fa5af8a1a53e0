"""The options of operating system updates and reboots."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from orchestrator.kube.model import Node
from orchestrator.maintenance.nodes.updates.facts import UpdateSelection
from orchestrator.maintenance.nodes.updates.host_command import HostCommand
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.transport.local import shares_kernel

#: How long every API server must respond without interruption before the next node is touched.
API_STABLE_S = 5.0


class RebootPolicy(StrEnum):
    """The values of `--reboot`."""

    IF_REQUIRED = "if-required"
    ALWAYS = "always"
    NEVER = "never"


@dataclass(frozen=True, slots=True, kw_only=True)
class HostOptions:
    """Which updates to install or which command to run, and when to reboot."""

    selection: UpdateSelection | None = None  # the updates to install; None for none
    policy: RebootPolicy = RebootPolicy.NEVER
    command: HostCommand | None = None  # for `node run`
    #: Whether a node runs on this machine, and so cannot be rebooted without killing the run.
    is_local: Callable[[Node], bool] = shares_kernel


@dataclass(frozen=True, slots=True)
class SystemOptions(MaintenanceOptions):
    """The options of `os-upgrade`, `reboot` and `node run`."""

    api_stable_s: float = API_STABLE_S
    kind: str = "os-upgrade"  # or `reboot`, or `node-run`
    reason: str = "operating system updates"  # recorded on the cordons
    noun: str = "the OS upgrade"  # how a refusal names the run
    host_options: HostOptions = HostOptions()
    files: tuple[str, ...] = ()  # where to find the binaries for the new workers of the `replace` strategy
    takes_snapshot: bool = True  # before the only etcd member reboots

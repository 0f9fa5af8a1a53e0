"""Whether a host needs a reboot, and whether it can reboot. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.shell import script

#: Whether a file is mounted over the kernel's boot ID.
BOOT_ID = define("boot-id", script(__file__, "boot_id.sh"), 30.0)


@dataclass(frozen=True, slots=True)
class RebootNeed:
    """Whether a host needs a reboot."""

    required: bool | None  # None if unknown
    packages: tuple[str, ...] = ()  # the updated packages that need the reboot, if the host lists them
    unknown: str = ""  # why it is not known, or ""


def parse_reboot(answer: str) -> RebootNeed:
    """Parse the answer of `queries.REBOOT`."""
    parts = sections(answer)
    if "required" in parts:
        return RebootNeed(required=True, packages=tuple(parts.text("required").split()))
    if "current" in parts:
        return RebootNeed(required=False)
    return RebootNeed(required=None, unknown=parts.text("unknown") or "no response")


def has_own_boot_id(answer: str) -> bool:
    """Parse the answer to `BOOT_ID`: whether a container gets a new boot ID at each start.

    A reboot is recognized by a new boot ID, so it cannot be verified in a container without its own.
    """
    # Source: LXC, `conf.c`, lxc_setup_boot_id: the kernel has one boot ID for all containers, so LXC mounts a new one
    # over it. kind and minikube do not.
    return "mounted" in sections(answer)

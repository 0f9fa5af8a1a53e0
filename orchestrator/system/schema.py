"""The JSON output of `os-upgrade` and `reboot`."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class UpdateShape(Shape):
    """A package update."""

    name: str  # The package.
    old: str | None  # The installed version. Null for a new dependency.
    new: str  # The version that will be installed.
    size_bytes: int  # The size of the download.
    security: bool  # Whether the version comes from a security archive.


class HostUpdatesShape(Shape):
    """The updates and the reboot of one node."""

    node: str  # The name of the node.
    system: str  # The operating system, such as `Debian GNU/Linux 12 (bookworm)`. Empty for `reboot`.
    updates: list[UpdateShape]  # The packages to install.
    #: Packages with a newer version that are not updated: held or excluded ones, and those of Kubernetes and the
    #: container runtime.
    kept: list[str]
    download_bytes: int  # The size of all downloads.
    drain: bool  # Whether the node is drained, because the update would disrupt pods.
    reboot: bool | None  # Whether the host reboots. Null if that is only known after the installation.
    replaced_by: str | None  # With `--strategy replace`: the new node. The old host is not updated.

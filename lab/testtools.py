"""Tools for the tests that a machine with only Python, make and git lacks. They come from conda-forge, without root."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import readymade, versions

if TYPE_CHECKING:
    from pathlib import Path


def openssh() -> Path:
    """Return a directory with ssh, ssh-keygen, ssh-agent, sshd and openssl."""
    return readymade.environment("openssh", f"openssh =={versions.OPENSSH}") / "bin"


def sftp_server() -> Path:
    """Return OpenSSH's sftp-server."""
    return openssh().parent / "libexec/sftp-server"


def procps() -> Path:
    """Return a directory with ps."""
    return readymade.environment("procps", "procps-ng") / "bin"


def shellcheck() -> Path:
    """Return ShellCheck."""
    return readymade.environment("shellcheck", f"shellcheck =={versions.SHELLCHECK}") / "bin/shellcheck"

"""Explain from its output why the installation or `kubeadm join` has failed on a new host."""

from __future__ import annotations

import re
from urllib.parse import urlsplit

from orchestrator.cluster.facts.kubeadm import parse_fatal_checks
from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.host import Completed, check_result
from orchestrator.errors import CommandFailed
from orchestrator.maintenance.kubeadm.packages.sources import FILES, SOURCES


def installation_hint(node: str, package_manager: str, done: Completed) -> str:
    """Return what to do about a failed installation."""
    # Source: docker/docker-install#230: Docker's package has a runc of its own, and podman needs the system's.
    if re.search(rb"containerd\.io\S* .*(conflicts with|obsoletes) runc", done.stdout + done.stderr):
        return f"on {node}, run `dnf remove runc`, which also removes podman and buildah; then resume"
    diagnostic_commands = SOURCES.get(package_manager, FILES).diagnostic_commands
    return f"check {diagnostic_commands} on {node}, then resume or undo the run"


def raise_if_apt_needs_password(node: str, done: Completed, *, source_node: str) -> None:
    """Raise an error with the apt source that requires a password. Passwords are not copied from other hosts."""
    # Source: apt_auth.conf(5).
    output = b"\n".join((done.stdout, done.stderr)).decode(errors="replace")
    # An earlier 401 does not count if apt went on to install without that source.
    last_attempt = output.rpartition("Building dependency tree")[2]
    refused = re.search(r"Failed to fetch (\S+)\s+401\s", last_attempt) if done.rc else None
    if refused:
        source = urlsplit(refused[1]).hostname
        raise CommandFailed(
            f"{node}: the apt source {source} requires a password (401 Unauthorized)",
            remedy=f"on {source_node}, run `grep -r {source} /etc/apt/auth.conf*`; copy that line to "
            f"/etc/apt/auth.conf.d/kubernetes.conf on {node}, then resume",
            rc=done.rc,
        )


def raise_if_join_failed(writer: ClusterWriter, node: str, done: Completed) -> None:
    """Raise an error with kubeadm's failed checks, or with the end of its output."""
    failed = parse_fatal_checks(done.stdout, done.stderr) if done.rc else []
    if failed:
        accept = " ".join(f"--accept {complaint.check}" for complaint in failed)
        raise CommandFailed(
            "\n".join(f"{node}: kubeadm's check {each.check} failed: {each.text}" for each in failed),
            remedy=f"fix that on {node}, then resume; or undo the run, and add the host again with {accept}",
            rc=done.rc,
        )
    remedy = f"check `journalctl -u kubelet` on {node}, then resume; or undo the run, which cleans the host"
    check_result(writer.host(node), done, remedy=remedy)

"""The remedies that `etcd replace-member` suggests when it refuses to start."""

from __future__ import annotations

from orchestrator.messages import suggest

#: Source: kubeadm's documentation, `kubeadm init phase certs`: it keeps files that exist.
MISSING_CERTIFICATES_HINT = (
    "on {node}: copy {pki}/etcd/ca.crt and ca.key from another control plane node if they are missing. Then run "
    "`kubeadm init phase certs etcd-server`, and the same for etcd-peer and apiserver-etcd-client (with --config if "
    "the certificates need extra names)"
)
REINSTALL_HINT = (
    "fix the machine or the connection. If it is permanently gone, set up a new machine with the same address and "
    "etcd's binaries, certificates and unit; then run this command again"
)


def replace_machine_hint(node: str) -> str:
    return (
        "fix the machine or the connection. If it is permanently gone, replace it\n"
        f"turn its power off, then: {suggest.orchestrator('node lost', node, '--fenced')}\n"
        f"remove it: {suggest.orchestrator('node remove', node, '--accept', 'NodeUnreachable')}\n"
        f"add a new one: {suggest.orchestrator('node add HOST --role control-plane')}"
    )


def moved_manifest_hint(node: str) -> str:
    return (
        f"an earlier run may have moved it to /etc/kubernetes/orchestrator-* on {node}. "
        f"Resume or undo that run: {suggest.orchestrator('runs')}"
    )


def status_or_restore_hint() -> str:
    return (
        f"check the members: {suggest.orchestrator('etcd status')}\n"
        f"if quorum is lost: {suggest.orchestrator('etcd restore last')}"
    )

"""Describe a failed `kubeadm upgrade`: its error, the manifests that it replaced, and what the node runs now."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

from orchestrator.cluster.facts.kubeadm import parse_fatal_checks, parse_progress
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.host import Completed
from orchestrator.maintenance.kubeadm.components import static_pods

#: What precedes the cause in `error: error execution phase addon/coredns: CAUSE`. The name of the phase stays.
_BOILERPLATE = re.compile(r"^(error: )?(error execution )?")


def is_health_job_timeout(done: Completed) -> bool:
    """Return whether kubeadm stopped in its preflight checks, only because its health check Job was too slow."""
    errors = parse_fatal_checks(done.stdout, done.stderr)
    return bool(errors) and all(error.check == "CreateJob" and "did not complete" in error.text for error in errors)


def describe_failure(reader: ClusterReader, node: str, argv: list[str], done: Completed) -> str:
    """Describe why kubeadm failed, and what the node runs now."""
    stdout = done.stdout.decode(errors="replace")
    stderr = done.stderr.decode(errors="replace")
    # Source: kubeadm 1.24 to 1.31 print no `error:`, and follow the message with a hint about stack traces.
    lines = [line for line in stderr.splitlines() if line.strip() and not line.startswith("To see the stack trace")]
    errors = [line for line in lines if "[ERROR" in line or line.startswith("error:")] or lines[-1:]
    command = " ".join(argv[:3])  # `kubeadm upgrade apply` or `kubeadm upgrade node`
    if errors:
        reason = _BOILERPLATE.sub("", " ".join(errors[-3:]).strip())[:600]
        state = describe_node_state(reader, node, f"{stdout}\n{stderr}")
    else:  # the rest of the output may be incomplete too, so it does not show what kubeadm changed
        reason = "its error message is missing; the host's disk may be full"
        state = static_pods.describe_static_pods(reader, node)
    log = f"\nfull output: {done.log}" if done.log else ""
    return f"{node}: `{command}` failed with exit code {done.rc}: {reason}\n{state}{log}"


def describe_node_state(reader: ClusterReader, node: str, output: str) -> str:
    """Describe what kubeadm changed, according to its output, and what the node runs now."""
    state = static_pods.describe_static_pods(reader, node)
    return f"{_describe_changes(output)}\n{state}" if output else state


def _describe_changes(kubeadm_output: str) -> str:
    progress = parse_progress(kubeadm_output)
    backup_by_manifest = progress.replaced
    if not backup_by_manifest:
        return "kubeadm did not replace any manifest"
    if "kept-new-etcd" in sections(kubeadm_output):  # see new_etcd.sh
        return "kubeadm restored etcd.yaml, but the old etcd cannot read the upgraded data, so the new one was put back"
    file_names = [PurePosixPath(path).name for path in backup_by_manifest]
    restored = "and restored them" if progress.recovered else "and did not restore them"
    # Source: kubeadm 1.36, `rollbackOldManifests`: if a component after etcd fails, the new etcd stays.
    failed_after_etcd = "etcd.yaml" in file_names and len(file_names) > 1  # kubeadm replaces etcd first
    if progress.recovered and failed_after_etcd:
        restored += ", except etcd.yaml"
    backups = ", ".join(sorted({str(PurePosixPath(path).parent) for path in backup_by_manifest.values()}))
    return f"kubeadm replaced {', '.join(file_names)} {restored}; backups are in {backups}"

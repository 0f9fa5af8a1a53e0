"""Check that a host has a tool that restores etcd snapshots.

That tool is etcdutl, or etcdctl before etcd 3.6. kubeadm does not install either on the host, so the query also looks
in etcd's container image, which it can mount with containerd's `ctr`.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.kube.versions import parse
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.etcd.queries import RESTORE_TOOL
from orchestrator.maintenance.preflight import Check, Finding, Severity

RESTORE_TOOL_MISSING = Check("RestoreTool", Severity.FORBIDDEN, "a host lacks a binary of etcd that a restore needs")

#: Minor version -> the first tag of registry.k8s.io/etcd with etcdutl, where etcdctl cannot restore.
#: Source: kubernetes/kubernetes#134251.
_TAGS_WITH_ETCDUTL = {(3, 6): "3.6.5-0"}


def member_findings(reader: ClusterReader, host: EtcdHost) -> list[Finding]:
    """Check that a snapshot can be tested and restored for the member on this host."""
    output = reader.ask(host.node, RESTORE_TOOL)
    has_tool = bool(sections(output).text("tool"))
    if host.service and not has_tool:  # etcd is a systemd service, so the hints about images do not apply
        text = "the host has no etcdutl, which a restore needs"
        return [RESTORE_TOOL_MISSING.finding(host.node, text, host.install_hint("etcdutl"))]
    return list(_tool_findings(host.node, output))


def image_findings(reader: ClusterReader, node: str, image: str) -> list[Finding]:
    """Check that the node can restore data for the etcd in `image`, instead of its current member."""
    return list(_tool_findings(node, reader.ask(node, RESTORE_TOOL, image)))


def _tool_findings(node: str, output: str) -> Iterator[Finding]:
    """Yield a finding, with installation hints, if describe_restore_tool.sh reports a missing binary."""
    parts = sections(output)
    image = parts.text("image").partition("@")[0]
    repository, _, tag = image.rpartition(":")
    version = parse(tag)
    release = f"{version.major}.{version.minor}.{version.patch}" if version else "VERSION"
    from_tarball_to_host = f"from etcd-v{release}-linux-*.tar.gz to /usr/local/bin on {node}"
    has_ctr = bool(parts.text("ctr"))
    lacks_etcd_binaries = "missing" in parts
    if lacks_etcd_binaries:
        reason = f"ctr cannot mount {image}" if has_ctr else "there is no ctr to mount its image"
        pull = f"on {node}, run: ctr -n k8s.io images pull {image}\nor " if has_ctr else ""
        yield RESTORE_TOOL_MISSING.finding(
            node,
            f"a restore needs etcd's binaries, but etcd is not running and {reason}",
            remedy=f"{pull}copy etcd, etcdctl and etcdutl {from_tarball_to_host}",
        )
    if lacks_etcd_binaries or parts.text("tool"):
        return
    # Only etcdutl is missing. Early images of etcd 3.6 lack it, but a later image of that minor version can provide it.
    remedy = f"copy etcdutl {from_tarball_to_host}"
    tag_with_etcdutl = _TAGS_WITH_ETCDUTL.get((version.major, version.minor)) if version else None
    if tag_with_etcdutl and has_ctr:
        remedy = f"on {node}, run: ctr -n k8s.io images pull {repository}:{tag_with_etcdutl}\nor {remedy}"
    text = f"the host has no etcdutl for {image or 'its etcd'}, which a restore needs"
    yield RESTORE_TOOL_MISSING.finding(node, text, remedy)

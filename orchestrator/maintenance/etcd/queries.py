"""Host queries about etcd; see `cluster.facts.queries`. Pure."""

from __future__ import annotations

from orchestrator.cluster.facts.sections import define
from orchestrator.shell import script

#: All members, as the member on this host lists them. If none runs here, only whether one should. No arguments.
ETCD = define("etcd", script(__file__, "list_members.sh"), 60.0)

#: Like `ETCD`, for an external etcd. Empty if etcd is on this host, or etcdctl is missing. No arguments.
ETCD_ELSEWHERE = define("etcd-elsewhere", script(__file__, "list_external_members.sh"), 120.0)

#: The member on this host: flags, files, data directory, version, binaries, latencies. With the argument `moved`, also
#: manifests that were moved out of the kubelet's directory.
ETCD_HOST = define("etcd-host", script(__file__, "describe_host.sh"), 60.0)

#: The tool that would restore a snapshot. Takes an etcd image, or nothing for the host's member.
RESTORE_TOOL = define("restore-tool", script(__file__, "describe_restore_tool.sh"), 300.0)

#: Every key of etcd with its revisions, without values. No arguments.
#: Source: seen on etcd 3.6 and 3.7: a response covers one revision; with --keys-only the server omits values.
ETCD_KEYS = define("etcd-keys", script(__file__, "list_keys.sh"), 120.0)

#: The hash of the keys of the member on this host. Takes a revision, 0 for the latest.
ETCD_HASH = define("etcd-hash", script(__file__, "hash_keys.sh"), 120.0)

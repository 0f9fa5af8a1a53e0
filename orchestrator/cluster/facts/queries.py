"""The host queries that several features share. Pure.

A script writes only below a temporary directory of its own, which it removes.
"""

from __future__ import annotations

from orchestrator.cluster.facts.sections import define
from orchestrator.shell import script

# The arguments of `define` are the query's name in records and errors, its script, and its timeout in seconds.

#: Versions, packages, manifests and processes.
#: A component runs if it has a process; a record in the API or the container runtime does not count. The running
#: version comes from `/proc/PID/exe --version`. That starts up to seven large binaries, which is slow on a busy host.
#: Source: proc(5): the path of an executable that was replaced ends with ` (deleted)`.
HOST_VERSIONS = define("look", script(__file__, "look.sh"), 120.0, remembers=True)
#: Like HOST_VERSIONS, plus disks, certificates, images and configuration, for the preflight checks.
EXAMINE = define("examine", script(__file__, "examine.sh"), 180.0)
#: The time on the host.
CLOCK = define("clock", script(__file__, "clock.sh"), 30.0)
#: Whether the host needs a reboot for its updates, and for which packages.
#: - Debian and Ubuntu write `/run/reboot-required` for each new kernel.
#:   Source: `/etc/kernel/postinst.d/unattended-upgrades` of Debian 12; update-notifier on Ubuntu.
#: - dnf exits with code 1 both for a pending reboot and for an error, so its output is checked too.
#:   Source: dnf's `needs_restarting.py`.
#: - needrestart's KSTA is 1 if the newest kernel runs, and 0 if it cannot tell.
#:   Source: needrestart 3.6, README.batch.md.
#: - Otherwise, the script looks for kernels that were installed since the boot. It does not compare versions, because a
#:   host that boots an older kernel on purpose would then need a reboot forever.
REBOOT = define("reboot", script(__file__, "reboot.sh"), 60.0)

#: Whether the host's own API server is ready and serves authorized reads. Takes the seconds to keep checking.
API = define("api", script(__file__, "api.sh"), 120.0)
#: The same for the cluster's endpoint, unless that is the host's own API server.
#: Source: kubeadm's admin.conf has the controlPlaneEndpoint if there is one, usually a load balancer.
ENDPOINT = define("endpoint", script(__file__, "endpoint.sh"), 120.0)
#: The argument of `API` and `ENDPOINT` for a single request: keep checking for zero seconds.
CHECK_ONCE = "0"
#: Three lists of static pod hashes: the kubelet's desired pods, the API's mirror pods, and the running processes.
#: Source: kubelet, `/pods`: the UID of a static pod is the hash of its manifest, also in its annotation
#: `kubernetes.io/config.hash`. proc(5): a process's control group has the UID of its pod. The kubelet makes the mirror
#: pod when it syncs the pod, up to 90 s later while the API server is down.
STATIC_PODS = define("static-pods", script(__file__, "static_pods.sh"), 30.0)
#: The number of watches on pods, Services and EndpointSlices that the host's own API server serves.
#: Source: the metric `apiserver_longrunning_requests`. Kubelets and controllers watch pods. Each kube-proxy watches
#: Services and EndpointSlices; without these watches, it would send requests to pods that are gone.
WATCHES = define("watches", script(__file__, "watches.sh"), 30.0)
#: Whether TCP connections from the host succeed. Takes the address and the port of each. Without bash, the answer is
#: empty.
#: Source: bash(1), "Redirections": `/dev/tcp/HOST/PORT` opens a connection. Nothing is sent.
CONNECT = define("connect", script(__file__, "connect.sh"), 30.0)
#: The deprecated APIs that clients requested from the host's own API server, from its metrics.
DEPRECATED_API_REQUESTS = define("requested", script(__file__, "requested.sh"), 30.0)

#: The backups that kubeadm made on a control plane node, and the commands that are running there.
#: Source: kubeadm 1.36 and 1.37: each upgrade moves the old manifests into a directory of its own. Before it replaces a
#: stacked etcd, it copies the data directory of the member. `transport.detached` describes the file `started`.
KUBEADM_BACKUPS = define("kept", script(__file__, "kept.sh"), 30.0)

#: Whether a new etcd manifest would start the member on different data. Takes the current data directory, and the new
#: one.
ETCD_DATA_MISMATCH = define("other-data", script(__file__, "other_data.sh"), 30.0)
#: The plans whose commands have left files on the host, one on each line.
JOB_PLANS = define("job-plans", "ls /var/lib/orchestrator 2> /dev/null || true", 30.0)

# `pids_of NAME` prints the processes of kubeadm's static pod NAME, the oldest first. `runs NAME` is true if there is
# one.
# `services NAME` prints the processes of that name that belong to no pod. The name alone does not decide: an
# application may run its own etcd, and a tenant its own API server.
# Source: kubelet, `GetPodContainerName` and `ToSystemd`: the control group of a pod is `podUID` below `kubepods`;
# systemd's driver writes `_` for `-`. cgroup v1 has a line for each controller, v2 one line. containerd and CRI-O put
# their containers below the pod's group.
# Source: kubelet, `pkg/kubelet/config/common.go`, `applyDefaults`: the UID of a static pod is an MD5 sum, 32 digits,
# unless the manifest has a UID, like a copy of `kubectl get -o yaml`. The UID of any other pod is a UUID, with dashes.
# Source: kubelet, `BuildPodLogsDirectory`: `NAMESPACE_NAME_UID`; the name of a static pod ends with the node's name. A
# process without such a directory counts as the cluster's own, so that no data is moved while its etcd runs.
. ./cluster/facts/manifest_values.sh
# `programs NAME` prints the IDs of all processes that run a binary of that name, even if it was replaced since.
programs() {
  find /proc/[0-9]*/exe -maxdepth 0 '(' -lname "*/$1" -o -lname "*/$1 (deleted)" ')' 2> /dev/null |
    sed 's#.*/\([0-9]*\)/exe$#\1#' | sort -n
}
pids_of() (
  candidates=$(programs "$1")
  [ -n "$candidates" ] || exit 0
  # Similar pods are other static pods whose names begin with `NAME-`, such as `etcd-events`.
  manifest_uid=$(manifest_value "$1" uid) similar_pods=$(manifest_values "$1" similar-pod)
  for process in $candidates; do
    uid=$(sed -n -E -e 's#.*pod([0-9a-f]{8}[-_0-9a-f]{24,28})([./].*)?$#\1#' -e T -e 'y/_/-/;p;q' \
      "/proc/$process/cgroup" 2> /dev/null) || true
    case $uid in "") continue ;; *-*) [ "$uid" = "$manifest_uid" ] || continue ;; esac
    pod=''
    for logs in /var/log/pods/*_"$uid"; do [ ! -e "$logs" ] || pod=${logs##*/}; break; done
    case $pod in "" | "kube-system_$1-"*) ;; *) continue ;; esac
    for other in $similar_pods; do case $pod in "kube-system_$other-"*) continue 2 ;; esac; done
    echo "$process"
  done
)
runs() { [ -n "$(pids_of "$1")" ]; }
services() {
  for process in $(programs "$1"); do
    grep -q -s -E 'pod[0-9a-f]{8}[-_0-9a-f]{24}' "/proc/$process/cgroup" || echo "$process"
  done
}
# `argument PROCESS FLAG` prints the value of a flag.
argument() {
  tr '\0' '\n' 2> /dev/null < "/proc/${1:-0}/cmdline" | sed -n -e "s/^--$2=//p" -e "/^--$2\$/{n;p;}" | tail -n 1
}
# `lines_of PROCESS FILE` prints `cmdline` or `environ`, one entry per line.
lines_of() { { tr '\0' '\n' < "/proc/$1/$2"; } 2> /dev/null || true; }

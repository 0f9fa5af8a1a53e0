# The paths of a plan that adds this host to a cluster, which `use_addition PLAN` sets. Each change to the host is
# first written to `$added`. That is how `resume` recognizes its own work, and how `undo` cleans the host.
#
# `$added` contains:
#   own, prepared, joining, joined   marker files for the stages reached; `own` means that the plan claimed the host
#   files, before/                   the list of changed files, and their originals
#   packages, held                   the packages that were installed, and apt's earlier holds
#   settings, swaps, enforcing       the earlier sysctl values, swap devices and SELinux mode
#   there                            the paths that existed before, which an undo keeps
#   release                          the Kubernetes version, if it comes as binaries
#   cluster/                         the settings from collect_settings.sh (`$cluster`)
. ./cluster/facts/paths.sh
data=/var/lib/etcd
use_addition() {
  use_plan "$1"
  added=$state/$plan/added cluster=$state/$plan/added/cluster secrets=/run/orchestrator-$plan
}
# Ports that reveal another Kubernetes distribution, such as k3s. Source: Kubernetes, "Ports and Protocols".
more_ports="10250 10257 10259"
# A plain `sync` would also wait for network file systems. `sync_notes` writes `$added` to the disk, and `sync_host` also
# what was installed or removed.
sync_notes() { sync -f "$added"; }
sync_host() {
  for synced in /etc /usr /opt /var/lib /var/lib/kubelet /var/lib/containerd "$added"; do
    [ ! -d "$synced" ] || sync -f "$synced"
  done
}

# The paths of a plan that adds this host to a cluster, which `use_addition PLAN` sets. Each change to the host is
# first written to `$added`. That is how `resume` recognizes its own work, and how `undo` cleans the host.
. ./cluster/facts/places.sh
data=/var/lib/etcd
use_addition() {
  use_plan "$1"
  added=$state/$plan/added cluster=$state/$plan/added/cluster secrets=/run/orchestrator-$plan
}
# Of another distribution of Kubernetes, such as k3s. Source: Kubernetes, "Ports and Protocols".
more_ports="10250 10257 10259"
# A plain `sync` would also wait for network file systems. `sync_notes` writes `$added` to the disk, and `sync_host` also
# what was installed or removed.
sync_notes() { sync -f "$added"; }
sync_host() {
  for synced in /etc /usr /opt /var/lib /var/lib/kubelet /var/lib/containerd "$added"; do
    [ ! -d "$synced" ] || sync -f "$synced"
  done
}

# `find_etcd_places PLAN DATA TARGET UNITS` sets the paths where a restore keeps etcd's data. DATA is etcd's data
# directory, TARGET a new directory for the restored data or "" to replace the old data, and UNITS the components that
# are services. A data directory that is a mount point cannot be renamed: its contents are moved within it (`$inside`).
. ./cluster/facts/places.sh
. ./maintenance/components/static_pod_units.sh
find_etcd_places() {
  use_plan "$1"
  data=$2 target=$3 units=$4
  # A control plane node may have no etcd member.
  [ -n "$data" ] || data=/nonexistent
  inside=; if mountpoint -q "$data"; then inside=yes; fi
  beside=$data.; [ -z "$inside" ] || beside=$data/.
  back=${beside}back-$plan raw=${beside}raw-$plan
  [ -z "$target" ] || beside=$target.
  stage=${beside}restore-$plan before=${beside}before-$plan after=${beside}restored-$plan
  kept=/etc/kubernetes/etcd.yaml.before-$plan stamp=/etc/kubernetes/etcd.yaml.swapped-$plan
  gone=/etc/kubernetes/etcd.yaml.deleted-$plan
  # A host with services need not have /etc/kubernetes.
  static_among etcd || stamp=${beside}restore-swapped-$plan gone=${beside}restore-deleted-$plan
}

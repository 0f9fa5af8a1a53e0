# The paths at which a run keeps etcd's data and its own marks. They depend on variables that the calling script sets:
#   plan    the name of the run's plan
#   data    etcd's data directory, with symlinks resolved
#   target  a new directory for the restored data, or "" if that replaces the old data
#   units   the components that are services, as in static_pod_units.sh
# shellcheck disable=SC2154
. ./cluster/facts/paths.sh
. ./maintenance/kubeadm/components/static_pod_units.sh
# A mount point cannot be renamed, so its contents are moved into hidden directories within it.
is_mount_point() { mountpoint -q "$data"; }
next_to_data() { if is_mount_point; then echo "$data/.$1-$plan"; else echo "$data.$1-$plan"; fi; }
next_to_restored_data() { if [ -n "$target" ]; then echo "$target.$1-$plan"; else next_to_data "$1"; fi; }

# The restored snapshot, until it is swapped in.
staged_data_path() { next_to_restored_data restore; }
# The data from before the run, once it is swapped out. With a target, the old data stays where it is instead.
old_data_path() { next_to_restored_data before; }
# etcd.yaml from before the run, if there is a target.
old_manifest_path() { echo "/etc/kubernetes/etcd.yaml.before-$plan"; }
# For an undo: a copy of the old data with a higher revision, until it is swapped in.
bumped_copy_path() { next_to_data back; }
# After an undo with that copy: the old data itself.
original_data_path() { next_to_data raw; }
# After an undo: the restored data, if etcd has run on it.
discarded_data_path() { next_to_restored_data restored; }
# Empty files. The first has the time of the swap. The second exists while the old data is being deleted.
swap_stamp_path() { mark_path swapped; }
deletion_mark_path() { mark_path deleted; }
# A host need not have /etc/kubernetes, unless etcd is a static pod, which `static_among` tests.
mark_path() {
  if static_among etcd; then echo "/etc/kubernetes/etcd.yaml.$1-$plan"; else next_to_restored_data "restore-$1"; fi
}

# Where a restore keeps etcd's data, for the plan `$plan`, the data directory `$data`, and `$target`: a new directory for
# the restored data, or "" if it replaces the old data. A data directory that is a mount point cannot be renamed:
# its contents are moved, within it (`$inside`).
. ./cluster/facts/places.sh; . ./maintenance/components/static_pod_units.sh
: "${plan:?}" "${data?}" "${target?}"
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

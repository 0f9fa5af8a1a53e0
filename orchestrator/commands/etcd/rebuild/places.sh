# The paths of a rebuild, for the plan `$plan` and etcd's data directory `$data`. Each file that a plan puts on a machine
# is listed in `$mark` first. `resume` recognizes the plan's own files by that list, and `undo` removes
# them. A rebuild creates kubeadm's default paths: `recovery_set.why_not_rebuilt` refuses sets with others.
. ./cluster/facts/places.sh
mark=$state/rebuilt-$plan here=$state/$plan config=$state/$plan/files/kubeadm.yaml
programs='etcd kube-apiserver kube-controller-manager kube-scheduler'

# The paths of a rebuild, which `use_rebuild PLAN DATA` sets; DATA is etcd's data directory. Each file that a plan puts on
# a machine is listed in `$mark` first. `resume` recognizes the plan's own files by that list, and `undo` removes
# them. A rebuild creates kubeadm's default paths: `recovery_set.why_not_rebuilt` refuses sets with others.
. ./cluster/facts/paths.sh
components='etcd kube-apiserver kube-controller-manager kube-scheduler'
use_rebuild() {
  use_plan "$1"
  data=$(readlink -m -- "$2")  # it may be a link to another disk
  mark=$state/rebuilt-$plan work_dir=$state/$plan config=$state/$plan/files/kubeadm.yaml
  if mountpoint -q "$data"; then
    staged_data=$data/.rebuild-$plan kept_data=$data/.rebuilt-$plan
  else
    staged_data=$data.rebuild-$plan kept_data=$data.rebuilt-$plan
  fi
}

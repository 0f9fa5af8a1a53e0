# `describe_static_pods` reports the components and etcd's data, with the variables that etcd_paths.sh lists.
# shellcheck disable=SC2154
# A component counts as running while it has a process: an API server closes its port half a minute before it exits.
# `$pods` is the kubelet's manifest directory, `$data` etcd's data directory, and `$target` a new one or "".
# `heading` and `ask` print sections. Each is named after the field of `StaticPodFacts` (static_pod_steps.py) that it
# sets, and is described there. The parser combines these further sections:
#   enabled_static_pods      the manifests in the kubelet's directory
#   enabled_services         a service that systemd may start
#   stopped_static_pods      the manifests that the run has moved to `$aside`
#   manifest_uses_other_dir  an etcd.yaml whose data directory is not the restored one
. ./cluster/facts/frame.sh
. ./cluster/facts/manifest_values.sh
. ./cluster/facts/processes.sh
. ./maintenance/kubeadm/components/etcd_paths.sh
describe_old_data() { heading old_data_saved "$1"; du -s -B1 "$1" 2> /dev/null | cut -f1 | body; }
describe_static_pods() {
  aside=$(aside_path "$plan") || exit
  old_manifest=$(old_manifest_path) || exit
  old_data=$(old_data_path) || exit
  staged_data=$(staged_data_path) || exit
  bumped_copy=$(bumped_copy_path) || exit
  discarded_data=$(discarded_data_path) || exit
  original_data=$(original_data_path) || exit
  deletion_mark=$(deletion_mark_path) || exit
  ask enabled_static_pods sh -c 'cd "$1" && ls ./*.yaml' sh "$pods"
  ask stopped_static_pods sh -c 'cd "$1" && ls ./*.yaml' sh "$aside"
  kubelet=
  for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
    # A static pod; the rest of the loop is for services.
    if static_among "$name"; then
      for pid in $(pids_of "$name"); do heading processes "$name" "$pid"; done
      [ ! -f "$pods/$name.yaml" ] && [ ! -f "$aside/$name.yaml" ] || kubelet=needed
      continue
    fi
    # The drop-in. It is renamed to `.gone` while the service is being started again.
    file=$(hold_of "$name")
    if alive "$name"; then heading processes "$name"; fi
    if [ ! -e "$file" ] || ! at_rest "$name"; then heading enabled_services "$name"; fi
    if [ -e "$file" ] || [ -e "$file.gone" ]; then heading stopped_services "$name"; fi
  done
  [ -z "$kubelet" ] || systemctl is-active --quiet kubelet || heading kubelet_stopped
  if [ -n "$target" ]; then
    [ ! -e "$old_manifest" ] || describe_old_data "$data"
    [ ! -e "$target" ] || heading target_exists
  elif [ -e "$old_data" ]; then
    describe_old_data "$old_data"
  fi
  [ ! -e "$staged_data" ] || heading has_staging_dir
  [ ! -e "$staged_data/ready" ] || heading has_staged_data
  [ ! -e "$bumped_copy/ready" ] || heading has_bumped_copy
  if [ -e "$discarded_data" ] || [ -e "$original_data" ]; then heading old_data_put_back; fi
  [ ! -e "$deletion_mark" ] || heading deletion_started
  [ ! -e "${target:-$data}/member" ] || heading has_member_dir
  # A service has no manifest that would have to change.
  static_among etcd || heading manifest_uses_restored_dir
  wanted=$(readlink -m -- "${target:-$data}")
  for file in "$pods/etcd.yaml" "$aside/etcd.yaml"; do
    [ -f "$file" ] || continue
    directory=$(manifest_value "$file" data-dir)
    if [ -n "$directory" ] && [ "$(readlink -m -- "$directory")" = "$wanted" ]; then
      heading manifest_uses_restored_dir
    else
      heading manifest_uses_other_dir
    fi
  done
  heading end
}

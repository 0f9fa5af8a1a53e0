# `describe_static_pods` reports the components and etcd's data, with the variables that etcd_paths.sh lists. A service
# that systemd may start counts as a manifest, and one that is kept down as a manifest that was moved aside.
# shellcheck disable=SC2154
# A component counts as running while it has a process: an API server closes its port half a minute before it exits.
# `$pods` is the kubelet's manifest directory, `$data` etcd's data directory, and `$target` a new one or "".
# `heading` and `ask` print these sections:
#   manifests, aside    the manifests that are in place, and those that the run has moved away
#   free, held          a service that may run, and one that the run keeps down with a drop-in
#   process             a component that is running
#   halted              the host has static pods, but its kubelet is stopped
#   before              the old data has been set aside: its path and size
#   occupied            `$target` exists
#   beside, staged      the directory for the restored data exists, and is complete
#   raised              a copy of the old data with a higher revision is complete
#   released            the old data has been put back
#   forgotten           the deletion of the old data has begun
#   member              the data directory contains a member
#   pointed, elsewhere  etcd.yaml has the wanted data directory, or another one. A service counts as `pointed`
. ./cluster/facts/frame.sh
. ./cluster/facts/manifest_values.sh
. ./cluster/facts/processes.sh
. ./maintenance/components/etcd_paths.sh
describe_old_data() { heading before "$1"; du -s -B1 "$1" 2> /dev/null | cut -f1 | body; }
describe_static_pods() {
  aside=$(aside_path "$plan") || exit
  old_manifest=$(old_manifest_path) || exit
  old_data=$(old_data_path) || exit
  staged_data=$(staged_data_path) || exit
  bumped_copy=$(bumped_copy_path) || exit
  discarded_data=$(discarded_data_path) || exit
  original_data=$(original_data_path) || exit
  deletion_mark=$(deletion_mark_path) || exit
  ask manifests sh -c 'cd "$1" && ls ./*.yaml' sh "$pods"
  ask aside sh -c 'cd "$1" && ls ./*.yaml' sh "$aside"
  kubelet=
  for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
    # A static pod; the rest of the loop is for services.
    if static_among "$name"; then
      for pid in $(pids_of "$name"); do heading process "$name" "$pid"; done
      [ ! -f "$pods/$name.yaml" ] && [ ! -f "$aside/$name.yaml" ] || kubelet=needed
      continue
    fi
    # The drop-in. It is renamed to `.gone` while the service is being started again.
    file=$(hold_of "$name")
    if alive "$name"; then heading process "$name"; fi
    if [ ! -e "$file" ] || ! at_rest "$name"; then heading free "$name"; fi
    if [ -e "$file" ] || [ -e "$file.gone" ]; then heading held "$name"; fi
  done
  [ -z "$kubelet" ] || systemctl is-active --quiet kubelet || heading halted
  if [ -n "$target" ]; then
    [ ! -e "$old_manifest" ] || describe_old_data "$data"
    [ ! -e "$target" ] || heading occupied
  elif [ -e "$old_data" ]; then
    describe_old_data "$old_data"
  fi
  [ ! -e "$staged_data" ] || heading beside
  [ ! -e "$staged_data/ready" ] || heading staged
  [ ! -e "$bumped_copy/ready" ] || heading raised
  if [ -e "$discarded_data" ] || [ -e "$original_data" ]; then heading released; fi
  [ ! -e "$deletion_mark" ] || heading forgotten
  [ ! -e "${target:-$data}/member" ] || heading member
  static_among etcd || heading pointed
  wanted=$(readlink -m -- "${target:-$data}")
  for file in "$pods/etcd.yaml" "$aside/etcd.yaml"; do
    [ -f "$file" ] || continue
    directory=$(manifest_value "$file" data-dir)
    if [ -n "$directory" ] && [ "$(readlink -m -- "$directory")" = "$wanted" ]; then heading pointed
    else heading elsewhere; fi
  done
  heading end
}

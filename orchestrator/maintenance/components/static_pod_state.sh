# `describe_static_pods` reports the components and etcd's data, after `find_etcd_places`. A service that systemd may
# start counts as a manifest, and one that is kept down as a manifest that was moved aside.
# A component counts as running while it has a process: an API server closes its port half a minute before it exits.
. ./cluster/facts/frame.sh
. ./cluster/facts/data_of.sh
. ./cluster/facts/processes.sh
. ./maintenance/components/etcd_places.sh
old() { heading before "$1"; du -s -B1 "$1" 2> /dev/null | cut -f1 | body; }
describe_static_pods() {
  ask manifests sh -c 'cd "$1" && ls ./*.yaml' sh "$pods"
  ask aside sh -c 'cd "$1" && ls ./*.yaml' sh "$aside"
  kubelet=
  for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
    if static_among "$name"; then
      for pid in $(pids_of "$name"); do heading process "$name" "$pid"; done
      [ ! -f "$pods/$name.yaml" ] && [ ! -f "$aside/$name.yaml" ] || kubelet=needed
      continue
    fi
    file=$(hold_of "$name")
    if alive "$name"; then heading process "$name"; fi
    if [ ! -e "$file" ] || ! at_rest "$name"; then heading free "$name"; fi
    if [ -e "$file" ] || [ -e "$file.gone" ]; then heading held "$name"; fi
  done
  [ -z "$kubelet" ] || systemctl is-active --quiet kubelet || heading halted
  if [ -n "$target" ]; then
    [ ! -e "$kept" ] || old "$data"
    [ ! -e "$target" ] || heading occupied
  elif [ -e "$before" ]; then
    old "$before"
  fi
  [ ! -e "$stage" ] || heading beside
  [ ! -e "$stage/ready" ] || heading staged
  [ ! -e "$back/ready" ] || heading raised
  if [ -e "$after" ] || [ -e "$raw" ]; then heading released; fi
  [ ! -e "$gone" ] || heading forgotten
  [ ! -e "${target:-$data}/member" ] || heading member
  static_among etcd || heading pointed
  for file in "$pods/etcd.yaml" "$aside/etcd.yaml"; do
    [ ! -f "$file" ] || if [ "$(data_of "$file")" = "${target:-$data}" ]; then heading pointed; else heading elsewhere; fi
  done
  heading end
}

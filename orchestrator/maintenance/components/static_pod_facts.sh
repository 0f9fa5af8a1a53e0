# $1 plan of the restore, $2 data directory of etcd, $3 new data directory; "" where the restore swaps the data
# $4 the units of components that are services. One that systemd may start counts as a manifest, one that is kept down
# as a manifest that was moved aside.
# A component counts as running while it has a process: an API server closes its port half a minute before it exits.
plan=$1 data=$2 target=${3:-} units=${4:-}
. ./cluster/facts/frame.sh; . ./cluster/facts/data_of.sh; . ./cluster/facts/processes.sh; . ./maintenance/components/etcd_places.sh
ask manifests sh -c 'cd "$1" && ls ./*.yaml' sh "$pods"
ask aside sh -c 'cd "$1" && ls ./*.yaml' sh "$aside"
kubelet=
for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
  if static_among "$name"; then
    for pid in $(pids_of "$name"); do head process "$name" "$pid"; done
    [ ! -f "$pods/$name.yaml" ] && [ ! -f "$aside/$name.yaml" ] || kubelet=needed
    continue
  fi
  file=$(hold_of "$name")
  if alive "$name"; then head process "$name"; fi
  if [ ! -e "$file" ] || ! at_rest "$name"; then head free "$name"; fi
  if [ -e "$file" ] || [ -e "$file.gone" ]; then head held "$name"; fi
done
[ -z "$kubelet" ] || systemctl is-active --quiet kubelet || head halted
old() { head before "$1"; du -s -B1 "$1" 2> /dev/null | cut -f1 | body; }
if [ -n "$target" ]; then
  [ ! -e "$kept" ] || old "$data"
  [ ! -e "$target" ] || head occupied
elif [ -e "$before" ]; then
  old "$before"
fi
[ ! -e "$stage" ] || head beside
[ ! -e "$stage/ready" ] || head staged
[ ! -e "$back/ready" ] || head raised
if [ -e "$after" ] || [ -e "$raw" ]; then head released; fi
[ ! -e "$gone" ] || head forgotten
[ ! -e "${target:-$data}/member" ] || head member
static_among etcd || head pointed
for file in "$pods/etcd.yaml" "$aside/etcd.yaml"; do
  [ ! -f "$file" ] || if [ "$(data_of "$file")" = "${target:-$data}" ]; then head pointed; else head elsewhere; fi
done
head end

# $1 the plan's name; $2 etcd's data directory
plan=$1 data=$2
. ./commands/etcd/rebuild/places.sh; . ./cluster/facts/frame.sh; . ./cluster/facts/processes.sh; . ./maintenance/components/occupied.sh
ask name hostname
ask addresses sh -c 'ip -o addr show | sed "s/.* inet6* \([^ /]*\).*/\1/"'
ask kubeadm kubeadm version -o short
ask kubelet kubelet --version
ask kubectl sh -c 'command -v kubectl'
ask runtime systemctl is-active containerd crio
ask service systemctl is-active kubelet
ask manifests sh -c 'cd "$1" && ls ./*.yaml' sh "$pods"
ask aside sh -c 'cd "$1" && ls ./*.yaml' sh "$aside"
head others
for other in "$state"/rebuilt-*; do
  case $other in *.new | *.gone) continue ;; esac
  [ ! -e "$other/own" ] || [ -e "$other/ended" ] || [ "$other" = "$mark" ] || echo "${other#*/rebuilt-}"
done | body
for name in $programs; do
  for pid in $(pids_of "$name"); do head process "$name" "$pid"; done
done
if [ -e "$mark/own" ]; then head own; else occupied "$data" | while read -r file; do head occupied "$file"; done; fi
[ ! -e "$mark/placed" ] || head placed
[ ! -e "$state/$plan/set.tar" ] || head set
[ ! -e "$state/$plan/snapshot.db" ] || head snapshot
[ ! -e "$data/member" ] || head member
[ ! -e "$mark/ended" ] || head ended
head end

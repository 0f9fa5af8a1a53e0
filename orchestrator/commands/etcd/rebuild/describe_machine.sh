# $1 the plan's name; $2 etcd's data directory; $3 … further ports that must be free
# Variables:
#   pods           the kubelet's manifest directory
#   aside          where the plan keeps manifests that must not run
#   state          orchestrator's directory on the host
#   data           etcd's data directory
#   mark           the directory that records the plan's progress and changes
#   components     etcd and the control plane components
. ./commands/etcd/rebuild/paths.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/processes.sh
. ./maintenance/kubeadm/components/occupied.sh
. ./maintenance/kubeadm/components/require_etcd_data.sh
set -u
use_rebuild "$1" "$2"; shift 2
ask name hostname
ask addresses sh -c 'ip -o addr show | sed "s/.* inet6* \([^ /]*\).*/\1/"'
ask kubeadm kubeadm version -o short
ask kubelet kubelet --version
ask kubectl sh -c 'command -v kubectl'
ask runtime systemctl is-active containerd crio
ask service systemctl is-active kubelet
ask manifests sh -c 'cd "$1" && ls ./*.yaml' sh "$pods"
ask aside sh -c 'cd "$1" && ls ./*.yaml' sh "$aside"
heading others
for other in "$state"/rebuilt-*; do
  case $other in *.new | *.gone) continue ;; esac
  [ ! -e "$other/own" ] || [ -e "$other/ended" ] || [ "$other" = "$mark" ] || echo "${other#*/rebuilt-}"
done | body
for name in $components; do
  for pid in $(pids_of "$name"); do heading process "$name" "$pid"; done
done
if [ -e "$mark/own" ]; then
  heading own
else
  occupied "$data" "$@" | while read -r file; do heading occupied "$file"; done
fi
[ -e "$mark/own" ] || (require_etcd_data "$data") 2> /dev/null || heading occupied "other files in $data"
[ ! -e "$mark/placed" ] || heading placed
[ ! -e "$state/$plan/set.tar" ] || heading set
[ ! -e "$state/$plan/snapshot.db" ] || heading snapshot
[ ! -e "$data/member" ] || heading member
[ ! -e "$mark/ended" ] || heading ended
heading end

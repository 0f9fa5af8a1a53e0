# `keep` says whether etcd ran on the data, which is then kept: yes or no
# `kubeadm reset` removes containers, mounts and its files. It must not look for etcd, which is gone. Files that were
# there before are put back. The mark is removed last, so that a killed script starts over.
# Variables:
#   aside          where the plan keeps manifests that must not run
#   data           etcd's data directory
#   mark           the directory that records the plan's progress and changes
#   components     etcd and the control plane components
#   staged_data    the restored data, until it is moved into place
#   kept_data      where an undo keeps the data
# Parameters: plan data keep
. ./commands/etcd/rebuild/machine.sh
. ./maintenance/kubeadm/components/stop.sh
set -eu; umask 077
data_path=$2 keep=$3
use_rebuild "$1" "$2"; shift 2
require_own "$mark"
systemctl stop kubelet 2> /dev/null || true
await_stop pod "$components" 0
if [ "$keep" = yes ] && [ -e "$data/member" ] && [ ! -e "$kept_data/member" ]; then
  mkdir -p -- "$kept_data"; mv -- "$data/member" "$kept_data/member"
fi
rm -rf -- "$staged_data" "$data/member"
[ -L "$data_path" ] || mountpoint -q "$data" || rmdir -- "$data" 2> /dev/null || true
kubeadm reset --force --skip-phases=preflight,remove-etcd-member >&2
while read -r file; do
  if [ -e "$mark/before$file" ]; then mkdir -p -- "${file%/*}"; cp -a -- "$mark/before$file" "$file"
  else rm -f -- "$file" "$file.orchestrator"; fi
done < "$mark/files"
rm -rf -- /etc/kubernetes/pki "$aside"; rm -f -- /etc/kubernetes/*.conf
sort -r "$mark/directories" | while read -r dir; do rmdir -- "$dir" 2> /dev/null || true; done
grep -q '^enabled' "$mark/enabled" || systemctl disable --quiet kubelet
! grep -q '^activ' "$mark/active" || systemctl start --no-block kubelet
flush_installed; mv -- "$mark" "$mark.gone"; rm -rf -- "$mark.gone"

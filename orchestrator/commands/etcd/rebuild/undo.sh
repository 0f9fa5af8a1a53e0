# $1 whether etcd ran on the data, which is then kept: yes or no
# `kubeadm reset` removes containers, mounts and its files. It must not look for etcd, which is gone. Files that were
# there before are put back. The mark is removed last, so that a killed script starts over.
. ./commands/etcd/rebuild/machine.sh
# Parameters: keep
own "$mark"
systemctl stop kubelet 2> /dev/null || true
n=0
for name in $programs; do
  while runs "$name"; do
    n=$((n + 1)); [ "$n" -lt 120 ] || { echo "$name does not stop" >&2; exit 6; }
    for process in $(pids_of "$name"); do kill -KILL "$process" 2> /dev/null || true; done
    sleep 0.5
  done
done
if [ "$1" = yes ] && [ -e "$data/member" ] && [ ! -e "$kept/member" ]; then
  mkdir -p -- "$kept"; mv -- "$data/member" "$kept/member"
fi
rm -rf -- "$stage" "$data/member"
mountpoint -q "$data" || rmdir -- "$data" 2> /dev/null || true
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

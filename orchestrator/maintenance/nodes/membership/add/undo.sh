# Return the host to its previous state. The mark is removed last, so that a killed script starts over.
# paths.sh describes the files in `$added`.
# `$added` is the directory where the plan records its changes to this host. `$secrets` is a directory in memory.
# `$data` is etcd's data directory. `$state` is /var/lib/orchestrator.
# Parameters: plan
. ./maintenance/nodes/membership/add/machine.sh
. ./maintenance/nodes/membership/cni.sh
. ./maintenance/nodes/updates/os_family.sh
. ./cluster/facts/patient.sh
. ./maintenance/nodes/membership/add/apt/uninstall.sh
. ./maintenance/nodes/membership/add/dnf/uninstall.sh
set -eu; umask 022
use_addition "$1"; shift
family=$(os_family)
[ -e "$added/own" ] || exit 0
systemctl stop "orchestrator-$plan-*.service" 2> /dev/null || true
systemctl stop kubelet 2> /dev/null || true
if [ -e "$added/joining" ] && command -v kubeadm > /dev/null; then
  kubeadm reset --force --cri-socket "$socket" --skip-phases=remove-etcd-member >&2
  rm -rf -- /etc/kubernetes/pki "$data/member"
  for file in /etc/cni/net.d/*; do
    [ ! -e "$file" ] || grep -qxF -e "$file" "$added/there" || is_other_network "$file" || rm -rf -- "$file"
  done
fi
[ ! -e "$added/release" ] || systemctl disable --quiet kubelet 2> /dev/null || true
case $family in
  apt) uninstall_with_apt ;;
  dnf) uninstall_with_dnf ;;
esac
if [ -e "$added/release" ]; then
  for file in $(grep -E '/bin/kube(adm|let|ctl)$' "$added/files"); do
    rm -f -- "${file%/*}"/.orchestrator/*/"${file##*/}"
    find "${file%/*}/.orchestrator" -depth -type d -empty -delete 2> /dev/null || true
  done
fi
for directory in /var/lib/kubelet /etc/kubernetes /var/lib/containerd; do
  if [ -d "$directory" ] && ! grep -qxF -e "$directory" "$added/there"; then
    find "$directory" -xdev -mindepth 1 -delete || true
    rmdir -- "$directory" 2> /dev/null || true
  fi
done
while read -r file; do
  if [ -e "$added/before$file" ]; then mkdir -p -- "${file%/*}"; cp -a --remove-destination -- "$added/before$file" "$file"; relabel "$file"
  else rm -f -- "$file"; fi
  # Before 0.3.0, temporary files were not hidden.
  rm -f -- "$(temporary_path "$file")" "$file.orchestrator"
done < "$added/files"
while read -r key value; do echo "$value" > "/proc/sys/$key"; done < "$added/settings"
find /etc/containerd /etc/systemd/system/containerd.service.d -depth -type d -empty -delete 2> /dev/null || true
systemctl daemon-reload
[ ! -e "$added/enforcing" ] || setenforce 1
! grep -q -E '/ca-(certificates|trust)/' "$added/files" || trust_cas
if [ -e "$added/swaps" ]; then while read -r device; do swapon "$device" || true; done < "$added/swaps"; fi
[ "$family" != apt ] || xargs -r apt-mark hold < "$added/held" >&2
systemctl try-restart containerd 2> /dev/null || true
rm -rf -- "$secrets"
sync_host; rm -f -- "$added/own"; rm -rf -- "${state:?}/$plan"; rmdir -- "$state" 2> /dev/null || true

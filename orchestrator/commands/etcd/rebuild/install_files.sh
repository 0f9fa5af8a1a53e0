# $1 … files that kubeadm recreates
# Source: kubeadm's documentation, "kubeadm init phase": with the CAs in place, it creates the certificates that they
# sign. It rejects half of a key pair, which a killed kubeadm leaves behind. A kubelet without its settings restarts in a
# loop, and must not start with only some of them. It runs every manifest in its directory, so the manifests are kept
# next to it for now.
# Variables:
#   pods           the kubelet's manifest directory
#   aside          where the plan keeps manifests that must not run
#   mark           the directory that records the plan's progress and changes
#   work_dir       the plan's uploaded files
#   config         kubeadm's configuration
# Parameters: plan data signed...
. ./at_exit.sh
. ./cluster/facts/documents.sh
. ./commands/etcd/rebuild/machine.sh
set -eu; umask 077
use_rebuild "$1" "$2"; shift 2
require_own "$mark"
at_exit 'rm -rf -- "$work_dir/files/host"'
systemctl stop kubelet 2> /dev/null || true
make_directory() {
  [ ! -d "$1" ] || return 0
  make_directory "$(dirname -- "$1")"
  case $1 in
    /etc/kubernetes | /etc/kubernetes/pki | /etc/kubernetes/pki/etcd | "$pods" | /var/lib) mode=755 ;;
    *) mode=700 ;;
  esac
  echo "$1" >> "$mark/directories"; mkdir -m "$mode" -- "$1"
}
rm -rf -- "$work_dir/files"; mkdir -m 700 "$work_dir/files"
tar --extract --file="$work_dir/set.tar" --directory="$work_dir/files" --same-owner --same-permissions --numeric-owner
cd "$work_dir/files/host" || exit
find . -type f | sed 's/^\.//' > "$work_dir/files/list"
while read -r file; do
  if ! grep -qxF -e "$file" "$mark/files"; then
    if [ -e "$file" ]; then mkdir -p -- "$mark/before${file%/*}"; cp -a -- "$file" "$mark/before$file"; fi
    echo "$file" >> "$mark/files"; sync -d -- "$mark/files"
  fi
  make_directory "${file%/*}"
  cp -a -- ".$file" "$file.orchestrator"; mv -f -- "$file.orchestrator" "$file"
done < "$work_dir/files/list"
make_directory "$pods"
rm -f -- /etc/kubernetes/*.conf "$@"
(umask 022; kubeadm init phase certs all --config="$config" && kubeadm init phase kubeconfig all --config="$config") >&2
if command -v ctr > /dev/null; then
  ctr --namespace k8s.io images ls -q > "$work_dir/files/images"
  for image in $(for file in "$aside"/*.yaml; do document_fields "$file" '{..image} '; done); do
    grep -qxF -e "$image" "$work_dir/files/images" || { kubeadm config images pull --config="$config" >&2; break; }
  done
fi
! command -v restorecon > /dev/null || restorecon -R /etc/kubernetes /var/lib/kubelet
flush_installed; : > "$mark/placed"
rm -f -- "$work_dir/set.tar"

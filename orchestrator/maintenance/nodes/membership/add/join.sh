# Join the cluster, with the files in the secrets directory. Leftovers of an earlier attempt are removed first.
# `$added` is the directory where the plan records its changes to this host. `sync_notes` flushes it to disk. `$secrets`
# is a directory in memory. `$data` is etcd's data directory. `$pods` has the static pod manifests. `put SOURCE TARGET`
# installs a file, and keeps the original for an undo. `save FILE` keeps a copy for an undo.
# Parameters: plan
. ./at_exit.sh
. ./maintenance/nodes/membership/add/machine.sh
. ./maintenance/kubeadm/packages/files/switch.sh
set -eu; umask 022
use_addition "$1"; shift
require_own "$added"
at_exit 'rm -rf -- "$secrets"'
[ -e "$secrets/join.yaml" ] || { echo "kubeadm's join configuration is gone; resume the run" >&2; exit 6; }
if [ -e "$added/release" ]; then
  for name in kubeadm kubelet kubectl; do switch_program "$(binary_path_of "$name")" "$(cat "$added/release")" || exit; done
fi
if [ -e "$added/joining" ]; then
  kubeadm reset --force --cri-socket "$socket" --skip-phases=remove-etcd-member >&2
  rm -rf -- /etc/kubernetes/pki "$data/member"
fi
: > "$added/joining"; sync_notes
if [ -e "$secrets/certificates.tar" ]; then
  # Some are outside of /etc/kubernetes, such as keys for encryption.
  tar --list --file="$secrets/certificates.tar" | while read -r file; do
    case $file in */) ;; *) save "/$file" ;; esac
  done
  tar --extract --file="$secrets/certificates.tar" --directory=/ --same-owner
fi
kubeadm join --config "$secrets/join.yaml"
# The site's static pods come last: the kubelet would create a directory in place of a kubeconfig that is still missing.
for file in "$secrets"/pods/*; do
  [ ! -f "$file" ] || put "$file" "$pods/${file##*/}"
done
sync_host; : > "$added/joined"; sync_notes

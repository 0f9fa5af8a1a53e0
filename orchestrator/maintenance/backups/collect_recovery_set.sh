# Write a recovery set to standard output as a tar archive: this node's certificates, keys, manifests and kubeconfigs,
# kubeadm's ConfigMaps, and etcd's tools.
# "$@": the kubelet's config files, and the files that the manifests' flags refer to
# From the included files: `pki` is the certificate directory, `tool NAME` prints the path of an etcd binary, and
# `find_member_restore_tool` sets `restore_tool`.
# Parameters: paths...
# Runs after: maintenance/etcd/with_member.sh
. ./at_exit.sh
. ./cluster/facts/layout.sh
. ./maintenance/etcd/member_tools.sh
set -u; umask 077
dir=$(mktemp -d /var/lib/orchestrator.XXXXXX) || exit 1
at_exit 'unmount_images; rm -rf -- "$dir"'
mkdir "$dir/tools"
kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s -n kube-system get configmap kubeadm-config \
  kubelet-config kube-proxy --ignore-not-found -o yaml > "$dir/configmaps.yaml" 2> /dev/null ||
  rm -f "$dir/configmaps.yaml"
# `add_tool PATH NAME` creates a symlink, which tar follows. A copy might not fit on the disk.
add_tool() { [ -z "$1" ] || ln -s "$1" "$dir/tools/$2" || exit 1; }
add_tool "$(tool etcdctl)" etcdctl
# The restore tool has the same name in every set, even if it is etcd 3.5's etcdctl.
find_member_restore_tool
add_tool "$restore_tool" etcdutl
# For a manual rebuild. Source: minikube has all of the kubelet's flags in a drop-in.
systemctl cat kubelet > "$dir/tools/kubelet-unit.txt" 2> /dev/null || rm -f "$dir/tools/kubelet-unit.txt"
list_files() {
  {
    find -L "$pki" /etc/kubernetes/manifests /etc/kubernetes/*.conf -type f
    for file; do [ ! -f "$file" ] || echo "$file"; done
  } 2> /dev/null | sed 's#^/##' | sort -u
}
list_files "$@" | tar --create --dereference --hard-dereference --file=- --directory=/ --files-from=- \
  --directory="$dir" tools $(cd "$dir" && ls configmaps.yaml 2> /dev/null)

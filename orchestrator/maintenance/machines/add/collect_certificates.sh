# Print a tar archive with the files that all control plane nodes share.
# Source: kubeadm's documentation, "Creating Highly Available Clusters", "Manual certificate distribution": with these
# files in place, `kubeadm join --control-plane` creates the others. External etcd also needs its client certificate.
# `joinable.py` has refused clusters with another certificate directory.
. ./at_exit.sh
set -- ca.crt ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key etcd/ca.crt etcd/ca.key
[ -e /etc/kubernetes/manifests/etcd.yaml ] || set -- "$@" apiserver-etcd-client.crt apiserver-etcd-client.key
dir=$(mktemp -d /run/orchestrator.XXXXXX) || exit 1
at_exit 'rm -rf -- "$dir"'
cd /etc/kubernetes/pki || exit
for file; do [ ! -e "$file" ] || echo "etc/kubernetes/pki/$file"; done > "$dir/list"
# Files that the API server's manifest mounts, such as those for encryption and audits. kubeadm does not copy them.
sed -n 's/^ *path: *\(\/[^ ]*\)$/\1/p' /etc/kubernetes/manifests/kube-apiserver.yaml | while read -r file; do
  case $file in /etc/kubernetes/pki* | /etc/ssl* | /etc/pki* | /etc/ca-certificates* | /usr/*) continue ;; esac
  case $file in /etc/*) [ ! -e "$file" ] || echo "${file#/}" ;; esac
done >> "$dir/list"
tar --create --dereference --file=- --directory=/ --files-from="$dir/list"

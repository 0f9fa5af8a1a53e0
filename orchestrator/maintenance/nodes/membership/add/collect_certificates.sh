# Print a tar archive with the files that all control plane nodes share.
# Source: kubeadm's documentation, "Creating Highly Available Clusters", "Manual certificate distribution": with these
# files in place, `kubeadm join --control-plane` creates the others. External etcd also needs its client certificate.
# `joinable.py` has refused clusters with another certificate directory.
# Each line of the input is `copy PATH` or `create PATH`: one of the site's files or directories, which kubeadm does not
# copy. `create` leaves out what a directory contains.
. ./maintenance/nodes/membership/add/staging.sh
set -- ca.crt ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key etcd/ca.crt etcd/ca.key
[ -e /etc/kubernetes/manifests/etcd.yaml ] || set -- "$@" apiserver-etcd-client.crt apiserver-etcd-client.key
make_staging_dir
cd /etc/kubernetes/pki || exit
for file; do [ ! -e "$file" ] || echo "etc/kubernetes/pki/$file"; done > "$dir/copy"
: > "$dir/create"
while read -r how path; do
  [ ! -f "$path" ] && [ ! -d "$path" ] || printf '%s\n' "${path#/}" >> "$dir/$how"
done
check_staged_files
tar --create --dereference --file=- --directory=/ --files-from="$dir/copy" --no-recursion --files-from="$dir/create"

. ./maintenance/etcd/manifests.sh
manifest=$(manifest_of kube-apiserver)
[ ! -r "$manifest" ] || cat "$manifest"

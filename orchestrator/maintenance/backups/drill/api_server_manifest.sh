# Print the manifest of this host's API server, even if it was moved away; nothing if there is none.
. ./maintenance/etcd/manifests.sh
manifest=$(manifest_of kube-apiserver)
[ ! -r "$manifest" ] || cat "$manifest"

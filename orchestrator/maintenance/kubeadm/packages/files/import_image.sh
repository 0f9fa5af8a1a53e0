# $1 … the names in the archive of images that comes on standard input
# Source: Kubernetes, `build/lib/release.sh`: the archives of a release name the architecture, as in
# `registry.k8s.io/kube-proxy-amd64:v1.37.2`; kubeadm asks for the name without it.
# Parameters: images...
. ./maintenance/kubeadm/packages/containerd.sh
set -eu
command -v ctr > /dev/null || { echo "cannot import images: containerd's ctr is not installed" >&2; exit 1; }
# Source: kind 0.33, `nodeutils.LoadImageArchive`: ctr does not know the snapshotter that the kubelet's containers use.
snapshotter=$(containerd_setting snapshotter)
# Source: containerd 2.3, `plugins/transfer/plugin_defaults_linux.go`: the transfer service, which ctr 2 imports with,
# unpacks only for overlayfs. ctr 1.6 has neither that service nor `--local`.
local=$(ctr images import --help 2> /dev/null | grep -o -w -e --local | sed 1q)
ctr --namespace k8s.io images import ${local:+"$local"} ${snapshotter:+"--snapshotter=$snapshotter"} - > /dev/null
for name; do
  plain=$(echo "$name" | sed -E 's/-(amd64|arm64|ppc64le|s390x)(:[^:/]*)$/\2/')
  [ "$plain" = "$name" ] || ctr --namespace k8s.io images tag --force "$name" "$plain" > /dev/null
done

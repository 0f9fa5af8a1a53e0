# $1 … the names in the archive of images that comes on standard input
# Source: Kubernetes, `build/lib/release.sh`: the archives of a release name the architecture, as in
# `registry.k8s.io/kube-proxy-amd64:v1.37.2`; kubeadm asks for the name without it.
# Parameters: images...
. ./maintenance/kubeadm/packages/containerd.sh
set -eu
command -v ctr > /dev/null || { echo "cannot import images: containerd's ctr is not installed" >&2; exit 1; }
ctr_images import - > /dev/null
for name; do
  plain=$(echo "$name" | sed -E 's/-(amd64|arm64|ppc64le|s390x)(:[^:/]*)$/\2/')
  [ "$plain" = "$name" ] || ctr --namespace k8s.io images tag --force "$name" "$plain" > /dev/null
done

# $1 a version
# Prints the image of that version's API server, the images that the host has, and the current server's manifest.
. ./cluster/facts/frame.sh
. ./maintenance/kubeadm/packages/images.sh
set -u
make_temp_dir
# `$dir` is that directory. The function `wanted` lists kubeadm's images; `ask NAME COMMAND…` prints output as a section.
heading api-server-image; wanted kubeadm "$1" 2> "$dir/errors" | grep /kube-apiserver | body
heading said; tail -n 1 "$dir/errors" | body
ask host-images ctr --namespace k8s.io images ls -q
ask manifest cat /etc/kubernetes/manifests/kube-apiserver.yaml

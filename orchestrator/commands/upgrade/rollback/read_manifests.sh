# $1 … kubeadm's copies of manifests
# Prints them, the current manifests, and the host's images. An interrupted rollback may have moved a manifest aside.
. ./cluster/facts/frame.sh
. ./cluster/facts/paths.sh
set -u
# `heading`, `body` and `ask` (frame.sh) print named sections. `$pods` (paths.sh) is /etc/kubernetes/manifests.
for file; do
  if [ -f "$file" ]; then heading copy "$(basename -- "$file" .yaml)"; body < "$file"; fi
done
for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
  file=$pods/$name.yaml
  # shellcheck disable=SC2012  # the names are ours, and the last one that was moved is wanted
  [ -f "$file" ] || file=$(ls -tc /etc/kubernetes/tmp/rollback-*/"$name.yaml" 2> /dev/null | sed 1q)
  if [ -f "$file" ]; then heading current "$name"; body < "$file"; fi
done
ask images ctr --namespace k8s.io images ls -q

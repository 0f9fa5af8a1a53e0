# What unfinished work has left on this host.
. ./cluster/facts/frame.sh
. ./cluster/facts/manifest_values.sh
set -u
for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
  file=/etc/kubernetes/manifests/$name.yaml
  if [ -f "$file" ]; then heading manifest "$file"; body < "$file"; fi
  ask "stray $name" manifest_values "$name" duplicate
done
ask moved sh -c 'ls -d /etc/kubernetes/orchestrator-*/*.yaml'
ask holds sh -c 'ls -d /etc/systemd/system/*.d/orchestrator-hold-*.conf'
[ ! -d /etc/kubernetes/next-authorities ] || heading next-authorities

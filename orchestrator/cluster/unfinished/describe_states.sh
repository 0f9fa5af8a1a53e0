# What unfinished work has left on this host.
# `stray`: other files that define a component. `moved`: manifests that a run moved aside. `holds`: drop-ins that keep
# units stopped. `next-authorities`: the staged files of a CA replacement.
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

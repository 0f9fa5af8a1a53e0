# Print everything that an upgrade's preflight checks need to know about this host. `host.py` parses it.
# Runs after: cluster/facts/with_packages.sh
. ./cluster/facts/kubeconfig.sh
. ./cluster/facts/layout.sh
. ./cluster/facts/node.sh
. ./cluster/facts/manifest_values.sh
. ./cluster/facts/processes.sh
set -u
# with_packages.sh sets this to where the binaries come from: apt, dnf or files.
source=$ORCHESTRATOR_SOURCE_KIND
describe_node
for pid in $(pidof kube-proxy); do
  program=$(readlink "/proc/$pid/exe"); heading proxy "$pid"; "/proc/$pid/root$program" --version 2>/dev/null | body
done
data=$(manifest_value etcd data-dir)
for directory in / /var/lib/containerd /etc/kubernetes /etc/kubernetes/tmp /var/cache/apt/archives /var/cache/dnf; do
  if [ -d "$directory" ]; then heading disk "$directory"; df -P -B1 "$directory" | tail -n 1 | body; fi
done
ask sizes du -s -D -B1 "${data:-/var/lib/etcd}" /etc/kubernetes/tmp
ask swap sh -c 'tail -n +2 /proc/swaps'
ask selinux cat /sys/fs/selinux/enforce
ask cgroup stat -f -c %T /sys/fs/cgroup
# Files whose contents the preflight checks read, as `HostFacts.files`. layout.sh sets both variables.
for file in "$kubelet_config" $kubelet_env_files; do
  if [ -f "$file" ]; then heading file "$file"; body < "$file"; fi
done
for name in kubectl ctr; do command -v "$name" > /dev/null || heading missing-binary "$name"; done
# The package that owns the running containerd. dpkg prints `PACKAGE: PATH`.
for pid in $(services containerd | sed 1q); do
  program=$(readlink "/proc/$pid/exe"); program=${program% (deleted)}
  if owner=$(dpkg-query -S "$program" 2> /dev/null || rpm -qf --qf '%{NAME}' "$program" 2> /dev/null); then
    heading containerd-package; printf '%s\n' "$owner" | sed -n -e '/diversion /d' -e 's/:.*//' -e p | sed 1q | body
  fi
done
ask images ctr --namespace k8s.io images ls -q
# An upgrade does not change a kubeadm that shadows the package's, or a kubelet that a unit starts from elsewhere.
[ "$source" != files ] && kubeadm_path=$(command -v kubeadm) && [ -x /usr/bin/kubeadm ] &&
  [ "$(readlink -f -- "$kubeadm_path")" != "$(readlink -f /usr/bin/kubeadm)" ] && heading shadowing kubeadm "$kubeadm_path"
# `describe_node` has set `exe` to the binary of the running kubelet.
case ${exe:-/usr/bin/kubelet} in
  /usr/bin/kubelet*) ;;
  *) [ "$source" = files ] || [ ! -x /usr/bin/kubelet ] || heading shadowing kubelet "${exe% (deleted)}" ;;
esac
# Source: Cluster API, `api/core/v1beta1`, MachineAnnotation: on each node that is one of its machines.
if [ -f /etc/kubernetes/admin.conf ]; then
  ask machines kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=10s get nodes -o \
    'jsonpath={range .items[*]}{.metadata.name}{" "}{.metadata.annotations.cluster\.x-k8s\.io/machine}{"\n"}{end}'
fi
# The certificates that kubeadm manages, by its names for them. No private key is printed.
# Source: "PKI certificates and requirements". kubeadm can only renew a certificate if it has the key of its CA.
# `certificate NAME CA` takes PEM on standard input. CA is the path of the CA below `$pki`, without its extension.
certificate() {
  if [ -f "$pki/$2.key" ]; then heading certificate "$1"; else heading certificate "$1" external; fi
  tr -d '\r' | sed -n '/^-----BEGIN CERTIFICATE-----/,/^-----END CERTIFICATE-----/p' | body
}
# `certificates_of CA FILE…` prints a CA, and those of the certificates that exist.
certificates_of() {
  for file; do
    [ ! -f "$pki/$file.crt" ] || certificate "$(echo "$file" | tr / -)" "$1" < "$pki/$file.crt"
  done
}
if [ -f /etc/kubernetes/manifests/kube-apiserver.yaml ]; then
  [ -f "$pki/apiserver.crt" ] || heading certificate apiserver
  certificates_of ca apiserver apiserver-kubelet-client
  certificates_of front-proxy-ca front-proxy-client
  [ ! -f /etc/kubernetes/manifests/etcd.yaml ] ||
    certificates_of etcd/ca etcd/server etcd/peer etcd/healthcheck-client apiserver-etcd-client
  for name in admin.conf super-admin.conf controller-manager.conf scheduler.conf; do
    pem=$(kubeconfig_pem "/etc/kubernetes/$name" client-certificate 2> /dev/null)
    [ -z "$pem" ] || printf '%s\n' "$pem" | certificate "$name" ca
  done
fi

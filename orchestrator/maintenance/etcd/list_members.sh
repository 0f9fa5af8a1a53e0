# Report all members, as this host's member sees them. The section `stacked` means that etcd should run on this host.
# Source: seen on kubeadm's etcd 3.6 and 3.7, whose images have no shell. etcdctl exits with 1 if only some members
# respond. The quota comes from the flags, because etcd 3.5 does not report it.
# From member.sh: `pid` and `service` are etcd's process and systemd unit, or empty. `flag NAME` prints a flag of etcd.
# Runs after: maintenance/etcd/with_member.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/manifest_values.sh
. ./cluster/facts/embedded_etcd.sh
. ./maintenance/etcd/member.sh
. ./maintenance/etcd/ask_members.sh
set -u
if has_embedded_etcd; then heading embedded; exit 0; fi
if [ -n "$service" ] || [ -f /etc/kubernetes/manifests/etcd.yaml ] ||
  manifest_value kube-apiserver --etcd-servers | grep -q -E '^https://(127\.0\.0\.1|localhost|\[::1\]):'
then heading stacked; fi
[ -n "$pid" ] || exit 0
ask quota flag quota-backend-bytes
ask_members

# `ask_members` queries all members.
# A single member is queried at the address that its API server uses, because its advertised address may not work.
# Source: kind's entrypoint gives the manifests a node's new address, but does not renew etcd's certificate.
# Source: seen on etcd 3.5 and 3.6: the result of a failed TLS handshake is a timeout; the cause is only in the log.
. ./cluster/facts/frame.sh
. ./maintenance/etcd/etcdctl.sh
ask_members() {
  member_list=$(etcdctl member list 2> /dev/null)
  heading members; printf %s "$member_list" | body
  cluster_flag=--cluster
  [ "$(printf %s "$member_list" | grep -o '"ID"' | wc -l)" != 1 ] || cluster_flag=
  ask status etcdctl endpoint status $cluster_flag
  heading health
  # Print etcdctl's standard output as the section, and capture its standard error in `client_log`.
  { client_log=$({ etcdctl endpoint health $cluster_flag 2>&4 | body >&3; } 4>&1); } 3>&1
  heading tls; printf %s "$client_log" | grep -F 'x509: ' | body
  ask alarms etcdctl alarm list
}

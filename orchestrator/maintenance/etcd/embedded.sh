# Report the name, member list, health and role of this host's k3s or RKE2 etcd member.
# Source: k3s, `pkg/etcd/etcd.go`, `cluster`: k3s and RKE2 write the member's settings to this file. Neither installs
# etcdctl. etcd, `etcdhttp`: the peer port lists all members, and the metrics port serves `/health`, which does a
# quorum read.
. ./cluster/facts/frame.sh
. ./cluster/facts/embedded_etcd.sh
. ./cluster/facts/etcd_config_values.sh
set -u
has_embedded_etcd || exit 0
command -v curl > /dev/null || { heading missing curl; exit 0; }
setting() { etcd_config_value embedded "$1"; }
# Seen on etcd 3.5: the peer port offers HTTP/2, but aborts HTTP/2 requests.
get() { curl -q -s --http1.1 --max-time 6 --noproxy '*' "$@"; }
peer() { setting "peer-$1"; }
metrics=$(setting listen-metrics-urls | cut -d , -f 1 | sed 's#//0\.0\.0\.0:#//127.0.0.1:#')
ask name setting name
ask members get --fail --cacert "$(peer trusted-ca-file)" --cert "$(peer cert-file)" --key "$(peer key-file)" \
  "$(setting listen-peer-urls | cut -d , -f 1)/members"
ask health get "$metrics/health"
heading metrics; get "$metrics/metrics" | grep -E '^etcd_server_(is_leader|version)[ {]' | body

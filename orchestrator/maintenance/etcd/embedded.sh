# Source: k3s, `pkg/etcd/etcd.go`, `cluster`: k3s and RKE2 write the member's settings to this file. Neither installs
# etcdctl. etcd, `etcdhttp`: the peer port lists all members, and the metrics port serves `/health`, which does a
# quorum read.
. ./cluster/facts/frame.sh
. ./maintenance/etcd/embedded_settings.sh
set -u
has_embedded_etcd || exit 0
command -v curl > /dev/null || { heading missing curl; exit 0; }
setting() {
  awk -v key="$1:" -v wanted="${2:-}" '
    /^[^ ]/ { section = NF == 1 ? $1 : "" }
    $1 == key && section == wanted { sub(/^[^:]*: */, ""); gsub(/"/, ""); print; exit }' "$embedded"
}
# Seen on etcd 3.5: the peer port offers HTTP/2, but aborts HTTP/2 requests.
get() { curl -q -s --http1.1 --max-time 6 --noproxy '*' "$@"; }
peer() { setting "$1" peer-transport-security:; }
metrics=$(setting listen-metrics-urls | cut -d , -f 1 | sed 's#//0\.0\.0\.0:#//127.0.0.1:#')
ask name setting name
ask members get --fail --cacert "$(peer trusted-ca-file)" --cert "$(peer cert-file)" --key "$(peer key-file)" \
  "$(setting listen-peer-urls | cut -d , -f 1)/members"
ask health get "$metrics/health"
heading metrics; get "$metrics/metrics" | grep -E '^etcd_server_(is_leader|version)[ {]' | body

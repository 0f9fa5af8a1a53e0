# `etcdctl …` runs the client for this host's member, with the timeout `etcdctl_timeout` and the command prefix
# `started_by`.
# It runs in a subshell, because the calling scripts have their own variables.
# From member.sh: `pid`, `root` and `service` are etcd's process, its root directory and its systemd unit, or empty.
# `flag NAME` prints a flag of etcd, `server NAME` one of the API server, and `tool NAME` the path of a binary.
. ./maintenance/etcd/clean_environment.sh
. ./maintenance/etcd/member.sh
started_by='' remote='' endpoint=''
# Source: with `--cluster`, etcdctl needs certificates for the other members, even if this one serves plain HTTP on
# loopback. A server-only certificate (RFC 5280, extended key usage) is rejected as a client certificate; the peer
# certificate is valid for both uses.
etcdctl() (
  clear_etcd_variables
  urls=$(flag listen-client-urls | tr , '\n')
  url=$(echo "$urls" | grep -E '//(127\.0\.0\.1|localhost|\[::1\])[:/]' | sed 1q)
  [ -n "$url" ] || url=$(flag advertise-client-urls | cut -d, -f1)
  [ -n "$url" ] || url=http://localhost:2379
  ca=$(flag trusted-ca-file) cert=$(flag cert-file) key=$(flag key-file)
  if [ -n "$service" ] && openssl x509 -noout -purpose -in "$root$cert" 2> /dev/null | grep -q '^SSL client : No'; then
    cert=$(flag peer-cert-file) key=$(flag peer-key-file)
  fi
  if [ -n "$remote" ]; then
    url=$endpoint ca=$(server etcd-cafile) cert=$(server etcd-certfile) key=$(server etcd-keyfile)
  fi
  set -- --endpoints="$url" --command-timeout="${etcdctl_timeout:-5s}" -w json "$@"
  $started_by "$(tool etcdctl)" ${ca:+"--cacert=$root$ca"} ${cert:+"--cert=$root$cert"} ${key:+"--key=$root$key"} "$@"
)
# For an external etcd, make `etcdctl` connect the way this host's API server does. `remote` holds the URLs, and
# `endpoint` a healthy one if there is any. Nothing changes if etcd runs on this host, or is supposed to.
# Source: kube-apiserver's `--etcd-…` flags; etcdctl, `endpoint health`: a learner is not healthy.
use_external_member() {
  if [ -z "$pid$service" ] && ! static etcd; then remote=$(server etcd-servers | tr , ' '); fi
  case $remote in *//127.* | *//localhost* | *'//[::1]'*) remote= ;; esac
  [ -n "$(tool etcdctl)" ] || remote=
  for endpoint in $remote; do
    if etcdctl endpoint health > /dev/null 2>&1; then break; fi
  done
}
require_member() { [ -n "$pid$remote" ] || { echo "no etcd runs on this host" >&2; exit 3; }; }

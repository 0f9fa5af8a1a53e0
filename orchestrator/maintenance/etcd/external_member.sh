# For an external etcd, make `etcdctl` connect the way this host's API server does. `remote` holds the URLs, and
# `endpoint` a healthy one if there is any. Nothing changes if etcd runs on this host, or is supposed to.
# Source: kube-apiserver's `--etcd-…` flags; etcdctl, `endpoint health`: a learner is not healthy.
. ./maintenance/etcd/member.sh
remote=; endpoint=
if [ -z "$pid$service" ] && ! static etcd; then remote=$(server etcd-servers | tr , ' '); fi
case $remote in *//127.*|*//localhost*|*'//[::1]'*) remote= ;; esac
[ -n "$(tool etcdctl)" ] || remote=
if [ -n "$remote" ]; then
  flag() {
    case $1 in
      advertise-client-urls) echo "$endpoint" ;;
      trusted-ca-file) server etcd-cafile ;;
      cert-file) server etcd-certfile ;;
      key-file) server etcd-keyfile ;;
    esac
  }
  for endpoint in $remote; do
    if etcdctl endpoint health > /dev/null 2>&1; then break; fi
  done
fi

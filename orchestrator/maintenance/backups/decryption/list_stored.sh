# Print each key of the running etcd below the prefix $1, after the start of its value that says how it is encrypted, or
# after `-`. Nothing else of a value leaves the host. `@@end` follows only if all keys were listed.
# Source: etcdctl, `--write-out=fields` prints each field on a line of its own, quoted as in Go. `0` sorts after `/`.
# Runs after: maintenance/etcd/with_member.sh
. ./cluster/facts/frame.sh
. ./maintenance/etcd/etcdctl.sh
set -u
# If etcd is external, connect as this host's API server does. The `etcdctl` function reads `etcdctl_timeout`.
use_external_member
etcdctl_timeout=60s from=$1/ end=${1}0
heading keys
while :; do
  # One line per key, then `true` or `false`: whether more keys follow. The value starts at column 12.
  page=$(etcdctl get --write-out=fields --limit=500 -- "$from" "$end" 2> /dev/null | LC_ALL=C awk '
    sub(/^"Key" : "/, "") { sub(/"$/, ""); key = $0 }
    /^"Value" : / { print (match($0, /^"Value" : "k8s:enc:[^:]*:[^:]*:[^: ]*:/) ? substr($0, 12, RLENGTH - 11) : "-"), key }
    /^"More" : / { more = $3 }
    END { print more }')
  printf '%s\n' "$page" | sed '$d' | body
  # Without `true` or `false`, etcdctl has failed.
  case $page in *false) heading end; exit 0 ;; *true) ;; *) exit 0 ;; esac
  # The next page starts at the last key of this one.
  last=$(printf '%s\n' "$page" | sed '$d' | sed -n '$s/^[^ ]* //p')
  [ "$last" != "$from" ] || exit 0
  from=$last
done

# Parameters: plan data target units
. ./maintenance/components/etcd_data.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
[ -e "$aside/etcd.before" ] || cp -p -- "$aside/etcd.yaml" "$aside/etcd.before"
sync -d -- "$aside/etcd.before" "$aside"

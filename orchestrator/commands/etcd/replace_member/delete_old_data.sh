# Parameters: plan data target units
. ./maintenance/components/etcd_data.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
rm -rf -- "$before" "$before".[0-9]*; rm -f -- "$aside/etcd.before"
rmdir -- "$aside" 2> /dev/null || true

# Takes the arguments of `find_etcd_places`.
. ./maintenance/components/static_pod_state.sh
set -u
find_etcd_places "$1" "$2" "${3:-}" "${4:-}"
describe_static_pods

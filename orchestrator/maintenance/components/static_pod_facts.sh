# etcd_paths.sh describes the arguments.
. ./maintenance/components/static_pod_state.sh
set -u
# A control plane node may have no etcd member.
plan=$1 data=${2:-/nonexistent} target=${3:-} units=${4:-}
describe_static_pods

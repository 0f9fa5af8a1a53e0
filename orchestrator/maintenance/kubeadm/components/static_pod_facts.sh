# Report the state of the control plane components and of etcd's data. The arguments are the name of the run's plan,
# etcd's data directory, a new directory for the restored data, and `NAME=UNIT` of the components that are services.
. ./maintenance/kubeadm/components/static_pod_state.sh
set -u
# A control plane node may have no etcd member.
plan=$1 data=${2:-/nonexistent} target=${3:-} units=${4:-}
describe_static_pods

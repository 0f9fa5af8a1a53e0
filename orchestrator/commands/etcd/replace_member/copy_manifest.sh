# Variables:
#   aside          where the plan keeps manifests that must not run
# Parameters: plan data target units
. ./maintenance/kubeadm/components/etcd_data.sh
set -eu; umask 077
plan=$1
aside=$(aside_path "$plan")
[ -e "$aside/etcd.before" ] || cp -p -- "$aside/etcd.yaml" "$aside/etcd.before"
sync -d -- "$aside/etcd.before" "$aside"

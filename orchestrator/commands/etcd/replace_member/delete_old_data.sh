# Variables:
#   aside          where the plan keeps manifests that must not run
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# Parameters: plan data target units
. ./maintenance/kubeadm/components/etcd_data.sh
set -eu; umask 077
plan=$1 data=$2 target=$3 units=$4
aside=$(aside_path "$plan")
old_data=$(old_data_path)
for directory in "$old_data" "$old_data".[0-9]*; do
  delete_etcd_data "$directory"
done
rm -f -- "$aside/etcd.before"
rmdir -- "$aside" 2> /dev/null || true

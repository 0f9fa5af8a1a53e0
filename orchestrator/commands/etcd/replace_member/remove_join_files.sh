# Variables:
#   join           the path prefix of the drop-in and its files
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# Parameters: plan data target units
. ./maintenance/kubeadm/components/etcd_data.sh
. ./commands/etcd/replace_member/join_files.sh
set -eu; umask 077
units=$4
find_join_files
rm -f -- "$join.conf" "$join.new" "$join.env" "$join.yaml"
systemctl daemon-reload
rm -f -- "$join.members"; rmdir -- "$(drop_ins etcd)" 2> /dev/null || true

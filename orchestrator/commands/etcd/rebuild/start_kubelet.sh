# Variables:
#   mark           the directory that records the plan's progress and changes
# Parameters: plan data
. ./commands/etcd/rebuild/machine.sh
set -eu; umask 077
use_rebuild "$1" "$2"; shift 2
require_own "$mark"
systemctl daemon-reload
systemctl enable --quiet kubelet
systemctl restart kubelet

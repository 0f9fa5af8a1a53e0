# `stage` has the old and the new authorities while they are replaced. `pending` exists from a change of files until the
# programs that read them have restarted; a boot clears it.
. ./cluster/facts/layout.sh
# shellcheck disable=SC2034  # for the scripts that need this one
pods=/etc/kubernetes/manifests stage=/etc/kubernetes/next-authorities pending=/run/orchestrator-certificates
# `take_turn` waits for a restart that a killed run has left at work.
take_turn() { exec 9> "$pending.lock"; flock 9; }
# `kept PLAN` prints the directory for the files that a plan replaced. kubeadm keeps its own copies beside it.
kept() { echo "/etc/kubernetes/tmp/$1"; }

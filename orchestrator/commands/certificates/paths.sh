# `stage` holds the old and the new CAs during a replacement. `pending` exists from a change of files until the
# components that read them have restarted; a reboot clears it.
. ./cluster/facts/layout.sh
# shellcheck disable=SC2034  # for the scripts that need this one
pods=/etc/kubernetes/manifests stage=/etc/kubernetes/next-authorities pending=/run/orchestrator-certificates
# `lock_certificates` waits for a restart that a killed run has left running.
lock_certificates() { exec 9> "$pending.lock"; flock 9; }
# `backup_directory PLAN` prints the backup directory for the files that a plan replaced. kubeadm keeps its own backups next to it.
backup_directory() { echo "/etc/kubernetes/tmp/$1"; }

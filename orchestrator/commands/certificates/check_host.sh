# Report what this host lacks for a certificate change. The arguments are the binaries that the run calls.
. ./cluster/facts/frame.sh
. ./commands/certificates/paths.sh
set -u
for binary; do command -v "$binary" > /dev/null || heading missing "$binary"; done
for directory in "$pki" /etc/kubernetes "$pods" "${pending%/*}"; do
  [ ! -d "$directory" ] || [ -w "$directory" ] || heading read-only "$directory"
done
ask kubelet systemctl show --property=LoadState --value kubelet

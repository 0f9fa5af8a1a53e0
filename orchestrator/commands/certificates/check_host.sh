# Report what this host lacks for a certificate change. The arguments are the binaries that the run calls.
. ./cluster/facts/frame.sh
. ./commands/certificates/paths.sh
set -u
for binary; do command -v "$binary" > /dev/null || heading missing "$binary"; done
# From paths.sh: `pki` and `pods` are the certificate and manifest directories, and `pending` is a marker file in /run.
for directory in "$pki" /etc/kubernetes "$pods" "${pending%/*}"; do
  [ ! -d "$directory" ] || [ -w "$directory" ] || heading read-only "$directory"
done
ask kubelet systemctl show --property=LoadState --value kubelet

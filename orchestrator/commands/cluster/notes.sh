# Print the record of the last stop, the host's clock, whether it is about to power off, and its certificates.
# $1 the file of the record
# The kubelet's file also contains its key, which must not leave the host.
# `ask NAME COMMAND…` prints a section with the command's output. `pki`, from layout.sh, is the certificate directory.
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
set -u
[ ! -f "$1" ] || ask record cat "$1"
ask clock date +%s
! systemctl is-active --quiet orchestrator-poweroff.timer orchestrator-poweroff.service || heading powers-off
[ "$(systemctl is-system-running)" != stopping ] || heading powers-off
for file in "$pki"/*.crt "$pki"/etcd/*.crt /var/lib/kubelet/pki/kubelet-client-current.pem; do
  [ -f "$file" ] || continue
  heading certificate "$file"; sed -n '/-BEGIN CERTIFICATE-/,/-END CERTIFICATE-/p' "$file" | body
done

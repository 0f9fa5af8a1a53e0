# $1 the file of the record
# The kubelet's file also contains its key, which must not leave the host.
. ./cluster/facts/frame.sh; . ./cluster/facts/layout.sh
[ ! -f "$1" ] || ask record cat "$1"
ask clock date +%s
! systemctl is-active --quiet orchestrator-poweroff.timer orchestrator-poweroff.service || head powers-off
[ "$(systemctl is-system-running)" != stopping ] || head powers-off
for file in "$pki"/*.crt "$pki"/etcd/*.crt /var/lib/kubelet/pki/kubelet-client-current.pem; do
  [ -f "$file" ] || continue
  head certificate "$file"; sed -n '/-BEGIN CERTIFICATE-/,/-END CERTIFICATE-/p' "$file" | body
done

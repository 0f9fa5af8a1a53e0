# Source: kubeadm, `init phase kubelet-finalize`: the kubelet's kubeconfig was created with a certificate that expires in
# a year. From now on it points to the certificate that the kubelet renews.
# Variables:
#   mark           the directory that records the plan's progress and changes
#   config         kubeadm's configuration
# Parameters: plan data
. ./cluster/facts/documents.sh
. ./commands/etcd/rebuild/machine.sh
set -eu; umask 077
use_rebuild "$1" "$2"; shift 2
require_own "$mark"
rotates=$(document_fields /var/lib/kubelet/config.yaml '{.rotateCertificates}')
n=0
while [ "$rotates" = true ] && [ ! -e /var/lib/kubelet/pki/kubelet-client-current.pem ]; do
  n=$((n + 1)); [ "$n" -lt 120 ] || { echo "the kubelet got no client certificate: check its log" >&2; exit 6; }
  sleep 0.5
done
(umask 022; kubeadm init phase kubelet-finalize all --config="$config") >&2
sync -f /etc/kubernetes; : > "$mark/ended"

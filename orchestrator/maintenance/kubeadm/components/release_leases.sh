# Release the leader Leases that stopped components of this host still hold, so that nobody waits for them to expire.
# Failures are ignored: the Lease then expires as usual.
# Source: client-go, `tryAcquireOrRenew`: a candidate takes a Lease without a holder at once. Otherwise it waits for the
# Lease's whole duration, however old the last renewal is. The controller manager and the scheduler are `HOSTNAME_UUID`.
# Parameters: plan data target units names...
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/own_api.sh
. ./maintenance/kubeadm/components/static_pod_units.sh
set -u
# `alive` reads `units`: the components that are systemd services. The first three parameters are unused here.
units=$4
shift 4
# `own_api` is kubectl for this host's API server.
kube_system() { own_api --request-timeout=10s --namespace=kube-system "$@"; }
for name in "$@"; do
  holder=$(kube_system get lease "$name" -o 'jsonpath={.spec.holderIdentity}') || continue
  [ "${holder%_*}" = "$(uname -n)" ] || continue
  if alive "$name"; then continue; fi
  # The test makes the patch fail if there is a new leader by now.
  is_unchanged='{"op": "test", "path": "/spec/holderIdentity", "value": "'$holder'"}'
  clear_holder='{"op": "replace", "path": "/spec/holderIdentity", "value": ""}'
  kube_system patch lease "$name" --type=json --patch="[$is_unchanged, $clear_holder]" || true
done

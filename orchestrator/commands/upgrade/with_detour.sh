# Run a command that restarts this host's API server. Until it is back, new connections go to a ready peer.
# Source: Kubernetes, `pkg/controlplane/reconcilers`: the EndpointSlice `kubernetes` has the addresses of all API servers.
# Parameters: command...
# Runs after: cluster/facts/with_own_api.sh
. ./at_exit.sh
. ./cluster/facts/ask_api.sh
. ./maintenance/kubeadm/components/detour.sh
set -u
# From the includes: `address` and `port` are those of this host's API server, and `api` is kubectl for it.
# `detour PORT SERVICE_IP PEER` adds the iptables rules, and `end_detour` removes them.
# `find_peer` sets `peer` to HOST:PORT of another API server that is ready, or fails.
find_peer() {
  for peer in $(api -n default get endpointslice kubernetes -o 'jsonpath={.endpoints[*].addresses[0]}' | grep -x '[0-9a-f.: ]*'); do
    case $peer in *:*) peer="[$peer]" ;; esac
    [ "$peer" != "$address" ] || continue
    peer=$peer:${port:-6443}
    ! cluster_api --server="https://$peer" --request-timeout=3s get --raw /readyz > /dev/null 2>&1 || return 0
  done
  return 1
}
# Remove any rules that an earlier attempt left. If no detour is possible, the command runs without one.
end_detour
find_peer || exec "$@"
at_exit end_detour
service=$(api -n default get service kubernetes -o 'jsonpath={.spec.clusterIP}') || service=
detour "${port:-6443}" "$service" "$peer" 2> /dev/null || { end_detour; exec "$@"; }
sleep 1  # for the requests that have just arrived
"$@" || exit
# The next health check reports a server that is still not ready.
end=$(($(date +%s) + 120))
until api get --raw /readyz > /dev/null || [ "$(date +%s)" -ge "$end" ]; do sleep 1; done

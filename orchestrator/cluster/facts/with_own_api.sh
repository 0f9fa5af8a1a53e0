# Find this host's own API server and a kubeconfig for it, then run a command. own_api.sh reads the result from the
# environment.
. ./cluster/facts/node_programs.sh
. ./cluster/facts/kubeconfig.sh
. ./cluster/facts/services_unit.sh
. ./cluster/facts/layout.sh
. ./cluster/facts/manifest_values.sh
address=$(manifest_value kube-apiserver --advertise-address) port=$(manifest_value kube-apiserver --secure-port)
api_config=/etc/kubernetes/admin.conf api_name='' api_url='' api_error=''
api_kubectl=$(command -v kubectl) || true
if [ -n "$address" ]; then
  # A static pod of kubeadm: the values above apply.
  :
elif find_rancher; then
  # `find_rancher` has set `rancher` to `k3s` or `rke2`, and `rancher_data` to its data directory.
  # Source: k3s, `pkg/daemons/control/deps`: this file points to the API server on loopback. A server without one
  # forwards requests to the others there. RKE2 keeps kubectl outside of PATH.
  api_config=$rancher_data/server/cred/admin.kubeconfig
  api_url=$(kubeconfig_value "$api_config" server)
  if [ "$rancher" = rke2 ]; then api_kubectl=$rancher_data/bin/kubectl
  else api_kubectl=$rancher_data/data/current/bin/kubectl; fi
elif [ -n "$(unit_of kube-apiserver)" ]; then
  # The API server is a systemd service. Without admin.conf, borrow the kubeconfig of another component.
  api_process=$(process_of kube-apiserver)
  address=$(argument "$api_process" bind-address) port=$(argument "$api_process" secure-port)
  case $address in '' | 0.0.0.0 | ::) address=127.0.0.1 ;; esac
  # Source: Kubernetes' default roles: the controller manager and the scheduler may list namespaces.
  for api_user in kube-controller-manager kube-scheduler; do
    [ -f "$api_config" ] || api_config=$(argument "$(process_of "$api_user")" kubeconfig)
    # A restore starts them only once the API server responds.
    [ -f "$api_config" ] ||
      api_config=$(unit_env_and_args "$(unit_of "$api_user")" | flags_of "$api_user" | sed -n 's/^kubeconfig=//p' | tail -n 1)
  done
  # The certificate may lack this address, but it has the name that clients use for the cluster.
  api_name=$(kubeconfig_value "$api_config" server | sed -E 's#^https://\[?##; s#\]?(:[0-9]+)?/?$##')
  [ -f "$api_config" ] ||
    api_error="no kubeconfig found: this host has no controller manager, and no /etc/kubernetes/admin.conf"
fi
case $address in *:*) address="[$address]" ;; esac
api_url=${api_url:-https://$address:${port:-6443}}
export ORCHESTRATOR_API_ADDRESS="$address" ORCHESTRATOR_API_PORT="$port" ORCHESTRATOR_API_URL="$api_url"
export ORCHESTRATOR_API_CONFIG="$api_config" ORCHESTRATOR_API_NAME="$api_name"
export ORCHESTRATOR_API_KUBECTL="$api_kubectl" ORCHESTRATOR_API_ERROR="$api_error"
exec "$@"

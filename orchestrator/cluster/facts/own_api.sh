# `own_api …` is kubectl for the host's own API server, whose URL is `api_url`. `cluster_api …` uses the server in the
# kubeconfig `api_config`. Source: kubeadm's admin.conf may point to a load balancer.
. ./cluster/facts/node_programs.sh; . ./cluster/facts/kubeconfig.sh; . ./cluster/facts/services_unit.sh
. ./cluster/facts/layout.sh
address=$(sed -n 's/.*--advertise-address=//p' /etc/kubernetes/manifests/kube-apiserver.yaml 2> /dev/null) || true
port=$(sed -n 's/.*--secure-port=//p' /etc/kubernetes/manifests/kube-apiserver.yaml 2> /dev/null) || true
api_config=/etc/kubernetes/admin.conf api_name='' api_url=''
api_client() { if command -v kubectl > /dev/null; then kubectl "$@"; else curl_api "$@"; fi; }
# Hosts do not need kubectl. This replacement supports `get --raw PATH`, and passes the key to curl through a pipe.
curl_api() (
  url=$(kubeconfig_value "$api_config" server) to=:::
  for word; do case $word in --server=*) to=::${word#*//} ;; esac; done
  case " $* " in *" get --raw "*) ;; *) echo "this host has no kubectl" >&2; exit 1 ;; esac
  # The body lists the checks of readyz that fail. Source: curl(1): `--fail-with-body` exists since 7.76.
  fail=--fail; ! curl -q --fail-with-body --version > /dev/null 2>&1 || fail=--fail-with-body
  kubeconfig_pem "$api_config" client-key | { kubeconfig_pem "$api_config" client-certificate | {
    kubeconfig_pem "$api_config" certificate-authority | curl -q -sS "$fail" --max-time 3 --noproxy '*' \
      --connect-to "$to" --cacert /dev/fd/0 --cert /dev/fd/4 --key /dev/fd/3 "${url%/}$word"
  } 4<&0; } 3<&0
)
if [ -n "$address" ]; then
  :
elif find_rancher; then
  # Source: k3s, `pkg/daemons/control/deps`: this file points to the API server on loopback. A server without one
  # forwards requests to the others there. RKE2 keeps kubectl outside of PATH.
  api_config=$rancher_data/server/cred/admin.kubeconfig
  api_url=$(kubeconfig_value "$api_config" server)
  api_client() {
    if [ "$rancher" = rke2 ]; then "$rancher_data/bin/kubectl" "$@"; else "$rancher_data/data/current/bin/kubectl" "$@"; fi
  }
elif [ -n "$(unit_of kube-apiserver)" ]; then
  api_process=$(process_of kube-apiserver)
  address=$(argument "$api_process" bind-address) port=$(argument "$api_process" secure-port)
  case $address in '' | 0.0.0.0 | ::) address=127.0.0.1 ;; esac
  # Source: Kubernetes' default roles: the controller manager and the scheduler may list namespaces.
  for api_user in kube-controller-manager kube-scheduler; do
    [ -f "$api_config" ] || api_config=$(argument "$(process_of "$api_user")" kubeconfig)
    # A restore starts them only once the API server responds.
    [ -f "$api_config" ] ||
      api_config=$(unit_words "$(unit_of "$api_user")" | flags_of "$api_user" | sed -n 's/^kubeconfig=//p' | tail -n 1)
  done
  # The certificate may lack this address, but it has the name that clients use for the cluster.
  api_name=$(kubeconfig_value "$api_config" server | sed -E 's#^https://\[?##; s#\]?(:[0-9]+)?/?$##')
  [ -f "$api_config" ] || api_client() {
    echo "no kubeconfig found: this host has no controller manager, and no /etc/kubernetes/admin.conf" >&2
    return 1
  }
fi
case $address in *:*) address="[$address]" ;; esac
api_url=${api_url:-https://$address:${port:-6443}}
cluster_api() { api_client --kubeconfig="$api_config" "$@"; }
own_api() { cluster_api --server="$api_url" ${api_name:+"--tls-server-name=$api_name"} "$@"; }

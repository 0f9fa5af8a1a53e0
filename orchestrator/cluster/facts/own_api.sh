# After with_own_api.sh, `own_api …` is kubectl for the host's own API server, whose URL is `api_url`.
# `cluster_api …` uses the server in the kubeconfig `api_config`. Source: kubeadm's admin.conf may point to a load
# balancer.
. ./cluster/facts/kubeconfig.sh
. ./cluster/facts/layout.sh
address=${ORCHESTRATOR_API_ADDRESS:-} port=${ORCHESTRATOR_API_PORT:-} api_url=${ORCHESTRATOR_API_URL:-}
api_config=${ORCHESTRATOR_API_CONFIG:-} api_name=${ORCHESTRATOR_API_NAME:-}
api_kubectl=${ORCHESTRATOR_API_KUBECTL:-} api_error=${ORCHESTRATOR_API_ERROR:-}
api_client() {
  if [ -n "$api_error" ]; then echo "$api_error" >&2; return 1; fi
  if [ -n "$api_kubectl" ]; then "$api_kubectl" "$@"; else curl_api "$@"; fi
}
# Hosts do not need kubectl. This replacement supports `get --raw PATH`, and passes the key to curl through a pipe.
curl_api() (
  # For `--connect-to`, `:::` changes nothing, and `::HOST:PORT` redirects every connection.
  url=$(kubeconfig_value "$api_config" server) to=:::
  # `--server` becomes curl's `--connect-to`. After the loop, `$word` is the last argument: the request's path.
  for word; do case $word in --server=*) to=::${word#*//} ;; esac; done
  case " $* " in *" get --raw "*) ;; *) echo "this host has no kubectl" >&2; exit 1 ;; esac
  # The body lists the checks of readyz that fail. Source: curl(1): `--fail-with-body` exists since 7.76.
  fail=--fail; ! curl -q --fail-with-body --version > /dev/null 2>&1 || fail=--fail-with-body
  kubeconfig_pem "$api_config" client-key | { kubeconfig_pem "$api_config" client-certificate | {
    kubeconfig_pem "$api_config" certificate-authority | curl -q -sS "$fail" --max-time 10 --noproxy '*' \
      --connect-to "$to" --cacert /dev/fd/0 --cert /dev/fd/4 --key /dev/fd/3 "${url%/}$word"
  } 4<&0; } 3<&0
)
cluster_api() { api_client --kubeconfig="$api_config" "$@"; }
own_api() { cluster_api --server="$api_url" ${api_name:+"--tls-server-name=$api_name"} "$@"; }

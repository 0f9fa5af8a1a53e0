# `with_proxies COMMAND…` runs a command with the proxy variables of the API server's manifest, unless they are set.
# Source: kubeadm 1.36, `GetProxyEnvVars`: kubeadm writes the proxies of its environment into static pods and
# kube-proxy. Without them, these pods would lose their proxies.
# A proxy's URL may contain a password, so it cannot be passed in like other values of the manifest.
. ./cluster/facts/documents.sh
with_proxies() (
  manifest=/etc/kubernetes/manifests/kube-apiserver.yaml variables=
  if [ -f "$manifest" ]; then
    variables=$(document_fields "$manifest" '{range .spec.containers[*].env[*]}{.name} {.value}{"\n"}{end}') || exit
  fi
  while read -r name value; do
    case $name in *[!A-Za-z_]*) ;; *_proxy | *_PROXY) eval "[ -n \"\${$name:-}\" ]" || export "$name=$value" ;; esac
  done << END
$variables
END
  "$@"
)

# Write this node's CAs to the ConfigMaps cluster-info and extension-apiserver-authentication.
# The input is the merge patch for cluster-info, or nothing if the cluster has none.
# `kube` is kubectl for the host's own API server, and `pki` is the host's certificate directory.
# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/published.sh
set -u
# `put NAMESPACE CONFIGMAP KEY VALUE` sets one key. sed and awk escape the value for JSON.
put() {
  text=$(printf '%s\n' "$4" | sed 's/[\\"]/\\&/g' | awk '{ printf "%s\\n", $0 }')
  kube patch configmap -n "$1" "$2" --type=merge -p "{\"data\":{\"$3\":\"$text\"}}"
}
read -r patch
[ -z "$patch" ] || kube patch configmap -n kube-public cluster-info --type=merge -p "$patch" || exit
put kube-system extension-apiserver-authentication client-ca-file "$(cat "$pki/ca.crt")" &&
  put kube-system extension-apiserver-authentication requestheader-client-ca-file "$(cat "$pki/front-proxy-ca.crt")"

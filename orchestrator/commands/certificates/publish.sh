# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/published.sh
set -u
put() {
  text=$(printf '%s\n' "$4" | sed 's/[\\"]/\\&/g' | awk '{ printf "%s\\n", $0 }')
  kube patch configmap -n "$1" "$2" --type=merge -p "{\"data\":{\"$3\":\"$text\"}}"
}
info=$(value kube-public cluster-info kubeconfig) || exit
[ -z "$info" ] || put kube-public cluster-info kubeconfig \
  "$(printf '%s\n' "$info" | sed "s#\(certificate-authority-data: \).*#\1$(encoded_ca)#")" || exit
put kube-system extension-apiserver-authentication client-ca-file "$(cat "$pki/ca.crt")" &&
  put kube-system extension-apiserver-authentication requestheader-client-ca-file "$(cat "$pki/front-proxy-ca.crt")"

# `unpublished` prints the ConfigMaps whose CAs differ from the files on this control plane node.
# Source: kubeadm, `clusterinfo.go`: joining nodes read `cluster-info`. `cluster_authentication_trust_controller.go`: API
# servers add their CAs to `extension-apiserver-authentication`, and remove none before it expires.
# `rootcacertpublisher`: the controller manager copies its file to `kube-root-ca.crt` in each namespace.
. ./commands/certificates/ask_cluster.sh
# That provides `kube` (kubectl), `rows TEMPLATE …` (a line for each object) and `pki` (the certificate directory).
# `value NAMESPACE CONFIGMAP KEY` prints one value, and `same_lines TEXT FILE` compares lines in any order.
value() { kube get configmap -n "$1" "$2" --ignore-not-found -o go-template="{{index .data \"$3\"}}"; }
same_lines() { [ "$(echo "$1" | sort)" = "$(sort "$2")" ]; }
encoded_ca() { base64 -w 0 "$pki/ca.crt"; }
unpublished() {
  info=$(value kube-public cluster-info kubeconfig) || return
  # cluster-info is up to date if it does not exist, or has exactly this CA file as a base64 value.
  case $info in '' | *[!A-Za-z0-9+/=]"$(encoded_ca)"[!A-Za-z0-9+/=]*) ;; *) echo cluster-info ;; esac
  for pair in client-ca-file=ca.crt requestheader-client-ca-file=front-proxy-ca.crt; do
    trusted=$(value kube-system extension-apiserver-authentication "${pair%=*}") || return
    same_lines "$trusted" "$pki/${pair#*=}" || echo extension-apiserver-authentication
  done
  # Each copy is printed as one quoted line. awk brings the file into the same form.
  copies=$(rows '{{index .data "ca.crt" | printf "%q"}}' configmaps -A --field-selector metadata.name=kube-root-ca.crt) ||
    return
  ! printf '%s\n' "$copies" | grep -q -v -x -F "\"$(awk '{ printf "%s\\n", $0 }' "$pki/ca.crt")\"" || echo kube-root-ca.crt
}

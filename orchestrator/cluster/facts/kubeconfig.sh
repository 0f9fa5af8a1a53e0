# `kubeconfig_value FILE KEY` prints a setting of the current context's cluster or user.
# `kubeconfig_pem FILE KEY` prints a certificate or a key that the file contains or refers to.
# Source: "Organizing Cluster Access": a relative path starts at the file's directory.
# A kubeconfig contains a private key, so it is read on the host. Without kubectl, only the first value can be found.
kubeconfig_value() {
  [ -f "$1" ] || return 0
  kubectl config view --kubeconfig="$1" --minify --raw -o "jsonpath={..$2}" 2> /dev/null < /dev/null && echo && return
  sed -E 's/(^|[[:space:]]+)#.*//' "$1" | tr '{},' '\n' | tr -d "\"'\r" | sed -n "s/^[[:space:]-]*$2: *//p" | sed 1q
}
kubeconfig_pem() (
  named=$(kubeconfig_value "$1" "$2")
  if [ -z "$named" ]; then kubeconfig_value "$1" "$2-data" | base64 -d; else cd "${1%/*}" && cat "$named"; fi
)

# `kubeconfig_value FILE KEY` prints the first value of a key, in YAML or JSON.
# `kubeconfig_pem FILE KEY` prints a certificate or a key that the file contains or refers to.
# Source: "Organizing Cluster Access": a relative path starts at the file's directory.
kubeconfig_value() { tr '{},' '\n' 2> /dev/null < "$1" | tr -d "\"'\r" | sed -n "s/^[[:space:]-]*$2: *//p" | sed 1q; }
kubeconfig_pem() (
  named=$(kubeconfig_value "$1" "$2")
  if [ -z "$named" ]; then kubeconfig_value "$1" "$2-data" | base64 -d; else cd "${1%/*}" && cat "$named"; fi
)

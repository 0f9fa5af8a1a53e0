# Values from the manifests of the control plane's static pods. Scripts do not parse manifests: just before a script
# that sources this file starts, `cluster/layouts.py` reads them, and passes what `host_manifests.py` lists.
# COMPONENT is a name such as `etcd`. Its manifest may be in the kubelet's directory, or a run may have moved it aside.
# For `data-dir`, it may also be the path of one such etcd.yaml.
#
# `manifest_values COMPONENT KEY` prints all values of a key, and `manifest_value COMPONENT KEY` the last one.
# `manifest_flags COMPONENT` prints the flags that are passed, each as `--NAME=VALUE`.
parsed_manifests=${ORCHESTRATOR_MANIFEST_VALUES:-}
manifest_values() (
  printf '%s\n' "$parsed_manifests" | while read -r component key value; do
    if [ "$component $key" = "$1 $2" ]; then printf '%s\n' "$value"; fi
  done
)
manifest_value() { manifest_values "$1" "$2" | tail -n 1; }
manifest_flags() (
  printf '%s\n' "$parsed_manifests" | while read -r component key value; do
    case "$component $key" in "$1 --"*) printf '%s\n' "$key=$value" ;; esac
  done
)

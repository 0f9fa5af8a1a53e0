# Values from the manifests of the control plane's static pods. Scripts do not parse manifests: just before a script
# that sources this file starts, `cluster/layouts.py` reads them, and passes what `host_manifests.py` lists.
# COMPONENT is a name such as `etcd`. Its manifest may be in the kubelet's directory, or a run may have moved it aside.
# For `data-dir`, it may also be the path of one such etcd.yaml.
#
# `manifest_values COMPONENT KEY` prints all values of a key, and `manifest_value COMPONENT KEY` the last one.
# `manifest_flags COMPONENT` prints the flags that are passed, each as `--NAME=VALUE`.
parsed_manifests=${ORCHESTRATOR_MANIFEST_VALUES:-}
newline='
'
# Nearly every query calls these two, so they start no program. `read` would take a system call for each byte.
manifest_values() (
  set -f; IFS=$newline
  for line in $parsed_manifests; do
    case $line in "$1 $2 "*) printf "%s\n" "${line#"$1 $2 "}" ;; esac
  done
)
manifest_value() ( all=$(manifest_values "$1" "$2"); [ -z "$all" ] || printf "%s\n" "${all##*"$newline"}"; )
manifest_flags() { printf "%s\n" "$parsed_manifests" | sed -n "s#^$1 \(--[^ ]*\) #\1=#p"; }

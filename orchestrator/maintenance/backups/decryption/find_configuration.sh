# Report how this host's API server starts next: the manifest of a static pod, even if it was moved away, or the
# EncryptionConfiguration of a service.
# Source: systemd.exec(5): a relative path is relative to WorkingDirectory, which is / by default.
. ./cluster/facts/frame.sh
. ./cluster/facts/component_units.sh
. ./maintenance/etcd/manifests.sh
set -u
manifest=$(manifest_of kube-apiserver)
if [ -n "$manifest" ]; then
  ask manifest cat "$manifest"
  exit 0
fi
unit=$(server_unit kube-apiserver)
[ -n "$unit" ] || exit 0
configuration_flag() { flags_of kube-apiserver | sed -n 's/^encryption-provider-config=//p' | tail -n 1; }
path=$(unit_env_and_args "$unit" | configuration_flag)
# If a script starts the server, only the process shows the flags.
if [ -z "$path" ] && [ "$(basename -- "$(binary_of "$unit")")" != kube-apiserver ]; then
  process=$(services kube-apiserver | sed 1q)
  [ -n "$process" ] || { heading unknown; exit 0; }
  path=$(process_env_and_args "$process" | configuration_flag)
fi
case $path in "" | /*) ;; *) path=$(property "$unit" WorkingDirectory | sed 's/^[-!]*//')/$path ;; esac
ask service echo "$path"

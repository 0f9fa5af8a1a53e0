# Report the settings of a unit that a new binary rejects or ignores.
# $1 the component, whose binary comes on standard input; $2 the unit; $3 the process to take the flags from if a script
# starts the component, else 0; $4 the installed binary
. ./cluster/facts/etcd_config_values.sh
. ./commands/upgrade/try_flags.sh
. ./maintenance/kubeadm/packages/files/receive.sh
set -u
component=$1 unit=$2 process=$3 installed=$4
# Sets `$new` to the path of the new binary, and `$dir` to a temporary directory.
receive_binary "$component"
umask 077  # the settings may contain secrets
if [ "$process" = 0 ]; then unit_env_and_args "$unit"; else process_env_and_args "$process"; fi > "$dir/settings"
prepare_check
if [ "$component" = etcd ]; then
  # Report variables and keys that the installed etcd knows, and the new one would silently ignore.
  error=
  for name in $(if [ -n "$config" ]; then etcd_config_flags "$unit"
    else grep '^env ' "$dir/settings" | flags_of etcd | cut -d = -f 1; fi); do
    unknown() { env -i "$1" "--$name=" --version 2>&1 | grep -q 'flag provided but not defined'; }
    if unknown "$new" && ! unknown "$installed"; then
      if [ -n "$config" ]; then report_setting ignored "$name" "$name"; else report_setting ignored "$name" "$(variable "$name")"; fi
    fi
  done
  # Keep the check away from the member's data and logs.
  for name in data-dir wal-dir log-outputs; do drop_flag "$name"; done
fi
# Source: kubelet, `NewContainerManager`: it looks for swap after the point where this check stops it.
if [ "$component" = kubelet ] && [ "$(wc -l < /proc/swaps)" -gt 1 ] && [ "$(flag_value fail-swap-on)" != false ]; then
  heading swap
  config_files | while read -r file; do
    [ ! -f "$file" ] || ask kubelet-config cat -- "$file"
  done
fi
report_rejections
exit 0

# Print the configuration file of each etcd on this host, running or not, as `@@file SOURCE PATH`. SOURCE is a process
# ID, a unit, or `embedded` for k3s and RKE2. The files may contain passwords, so the output must not be recorded.
. ./cluster/facts/frame.sh
. ./cluster/facts/component_units.sh
. ./cluster/facts/embedded_etcd.sh
set -u
config_flag() { flags_of etcd | sed -n 's/^config-file=//p' | tail -n 1; }
# `print_config SOURCE PATH ROOT WORKING_DIRECTORY`
print_config() {
  case $2 in "") return ;; /*) file=$3$2 ;; *) file=$4/$2 ;; esac
  [ -f "$file" ] || return 0
  heading file "$1" "$2"; head -c 1048576 -- "$file" | body
}
for process in $(pids_of etcd) $(services etcd); do
  path=$(process_env_and_args "$process" 2> /dev/null | config_flag)
  print_config "$process" "$path" "/proc/$process/root" "/proc/$process/cwd"
done
for unit in $(units_of etcd); do
  path=$({ unit_env_and_args "$unit" | grep '^env '; unit_arguments "$unit" | sed 's/^/arg /'; } | config_flag)
  print_config "$unit" "$path" "" "$(property "$unit" WorkingDirectory | sed 's/^[-!]*//')"
done
# `has_embedded_etcd` sets `embedded` to the path of the file.
if has_embedded_etcd; then print_config embedded "$embedded" "" ""; fi

# Values from etcd's configuration files. Just before a script that sources this file starts, `cluster/layouts.py` reads
# them, and passes what `etcd_config.py` lists. SOURCE is a process ID, a unit, or `embedded` for k3s and RKE2.
#
# `etcd_config_flags SOURCE` prints the names of the flags that the file sets, and `etcd_config_value SOURCE FLAG` a value.
parsed_etcd_configs=${ORCHESTRATOR_ETCD_CONFIG_VALUES:-}
etcd_config_flags() (
  printf '%s\n' "$parsed_etcd_configs" | while read -r source name _; do
    if [ "$source" = "$1" ]; then printf '%s\n' "$name"; fi
  done
)
etcd_config_value() (
  printf '%s\n' "$parsed_etcd_configs" | while read -r source name value; do
    if [ "$source $name" = "$1 $2" ]; then printf '%s\n' "$value"; fi
  done
)

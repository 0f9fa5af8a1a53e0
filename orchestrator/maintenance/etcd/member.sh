# The cluster's etcd member on this host, as with_member.sh has found it: `pid`, `root` (its root directory) and
# `settings` (its --config-file). A service also has `service` (its unit, even if stopped) and `home` (its binary's
# directory). `flag NAME` prints one of etcd's flags, `server NAME` one of the API server's, and `tool NAME` the path of
# a binary. A static pod's binaries are usually only in its container. They can write to the host's disk, because we run
# them from outside the container. Source: proc(5), `/proc/PID/root`.
# Source of `flag`: etcd's documentation, "Configuration options": a flag wins over its environment variable. With
# --config-file both are ignored. The default client URL is http://localhost:2379.
. ./cluster/facts/etcd_config_values.sh
pid=${ORCHESTRATOR_MEMBER_PID:-} root=${ORCHESTRATOR_MEMBER_ROOT:-} settings=${ORCHESTRATOR_MEMBER_SETTINGS:-}
service=${ORCHESTRATOR_MEMBER_SERVICE:-} home=${ORCHESTRATOR_MEMBER_HOME:-}
arguments=${ORCHESTRATOR_MEMBER_ARGUMENTS:-} variables=${ORCHESTRATOR_MEMBER_VARIABLES:-}
server_args=${ORCHESTRATOR_SERVER_WORDS:-}

# `value_of NAME` reads arguments, one per line, and prints the last value of `--NAME=VALUE` or `--NAME VALUE`.
value_of() { sed -n -e "s/^--*$1=//p" -e "/^--*$1\$/{n;p;}" | tail -n 1; }
# `startup_flag NAME` prints a flag from etcd's command line, or else from its ETCD_… variable. awk reads the
# variables, a line with `@`, and then the arguments.
startup_flag() {
  printf '%s\n' "$variables" @ "$arguments" | awk -v name="$1" '
    BEGIN { variable = "ETCD_" toupper(name) "="; gsub(/-/, "_", variable) }
    !in_arguments { in_arguments = $0 == "@"; if (index($0, variable) == 1) set = substr($0, length(variable) + 1); next }
    follows { value = $0; follows = 0; next }
    sub("^--?" name "=", "") { value = $0; next }
    { follows = $0 ~ "^--?" name "$" }
    END { print (value == "" ? set : value) }'
}
flag() {
  if [ -z "$settings" ]; then startup_flag "$1"; return; fi
  # A service's process may have restarted since its file was read.
  if [ -n "$(etcd_config_flags "$pid")" ]; then etcd_config_value "$pid" "$1"; else etcd_config_value "$service" "$1"; fi
}
# `static COMPONENT` succeeds if it is a static pod, even if a run has moved its manifest aside.
static() { [ -n "$(ls "/etc/kubernetes/manifests/$1.yaml" /etc/kubernetes/orchestrator-*/"$1.yaml" 2> /dev/null)" ]; }
server() { printf '%s\n' "$server_args" | value_of "$1"; }
# Rewrite the various local addresses in URLs to 127.0.0.1, so that they can be compared.
loopback() { sed -E 's#//(localhost|0\.0\.0\.0|\[::1?\])#//127.0.0.1#'; }
joins_by_flags() { printf '%s\n' "$arguments" | grep -q -E -e '^--?initial-cluster(-state)?(=|$)'; }
tool() {
  for dir in ${home:+"$home"} "$root/usr/local/bin" "$root/usr/bin" "$root/bin" /usr/local/bin /usr/bin /opt/bin; do
    if [ -x "$dir/$1" ]; then echo "$dir/$1"; return; fi
  done
}

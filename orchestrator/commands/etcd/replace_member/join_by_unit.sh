# `cluster` lists all members, as for --initial-cluster.
# If the service has a --config-file, an edited copy of it comes on standard input.
# A drop-in makes etcd's service join them. The unit and its settings stay as they are: configuration management may own
# them, and etcd reads these two settings only while it has no data.
# Source: etcd, "Configuration options": with --config-file it ignores flags and variables; it exits if a flag has a
# variable, too; of two equal flags the last counts. systemd.exec(5): a later EnvironmentFile wins over all before.
# Variables:
#   join           the path prefix of the drop-in and its files
#   settings       etcd's --config-file, if any
#   service        etcd's unit
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# Parameters: plan data target units cluster
# Runs after: maintenance/etcd/with_member.sh
. ./maintenance/kubeadm/components/etcd_data.sh
. ./maintenance/etcd/member.sh
. ./commands/etcd/replace_member/join_files.sh
set -eu; umask 077
plan=$1 units=$4 cluster=$5
find_join_files
[ "$service" = "$(unit_of etcd)" ] || { echo "$(unit_of etcd) no longer starts the cluster's etcd" >&2; exit 8; }
rm -f -- "$join.members" "$join.conf"; systemctl daemon-reload
arguments=$(unit_env_and_args "$service" | sed -n 's/^arg //p')
quoted=$(printf '%s' "$cluster" | sed 's/[\\"]/\\&/g')
command_line() {
  systemctl cat -- "$service" | awk '
    { sub(/\r$/, "") }
    /^[ \t]*[#;]/ { next }
    { line = line $0 }
    sub(/\\$/, " ", line) { next }
    line ~ /^[ \t]*ExecStart[ \t]*=/ { found = line }
    { line = "" }
    END { print found }'
}
{
  printf '%s\n' "# orchestrator removes this file when $plan has ended." '[Service]'
  if [ -n "$settings" ]; then
    cp -p -- "$settings" "$join.yaml"
    cat > "$join.yaml"
    [ -s "$join.yaml" ] || { echo "cannot read $settings" >&2; exit 8; }
    chcon --reference="$settings" "$join.yaml" 2> /dev/null || true
    echo "BindReadOnlyPaths=$join.yaml:$settings"
  elif joins_by_flags; then
    printf '%s\n' 'UnsetEnvironment=ETCD_INITIAL_CLUSTER ETCD_INITIAL_CLUSTER_STATE' 'ExecStart='
    printf '%s "--initial-cluster=%s" --initial-cluster-state=existing\n' "$(command_line)" \
      "$(printf '%s' "$quoted" | sed 's/[$%]/&&/g')"
  else
    printf 'ETCD_INITIAL_CLUSTER="%s"\nETCD_INITIAL_CLUSTER_STATE=existing\n' "$quoted" > "$join.env"
    echo "EnvironmentFile=$join.env"
  fi
} > "$join.new"
chmod 644 "$join.new"; mv -- "$join.new" "$join.conf"; sync -f -- "$join.conf"
systemctl daemon-reload
printf '%s\n' "$cluster" > "$join.members"

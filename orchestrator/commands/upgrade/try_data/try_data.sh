# Have a new API server read a copy of the cluster's data. Then check the objects that failed with the current one.
# $1 … the flags of the new server; without any, it gets those of the current one
# Runs after: maintenance/etcd/with_member.sh
# Runs after: commands/upgrade/try_data/with_live_snapshot.sh
# Runs after: maintenance/backups/drill/with_etcd.sh
# Runs after: commands/upgrade/try_data/with_next_server.sh
. ./maintenance/backups/drill/api_server.sh
. ./commands/upgrade/try_data/ask_server.sh
. ./commands/upgrade/try_data/impossible.sh
set -u
# From the includes: `$dir` has the copy, and `ask_copy` is etcdctl for it. `$server` is the temporary API server's PID,
# `$url` its address, and `send options` is curl for it. `setting NAME` prints a value from the file `flags`.
# `ask_all ROLE KEYS` checks each object, and writes the rejections to `answers`. The role `present` is the current server.
server_binary=$ORCHESTRATOR_SERVER_BINARY kubectl=$ORCHESTRATOR_SERVER_KUBECTL port=$ORCHESTRATOR_SERVER_PORT
network_isolation=$ORCHESTRATOR_SERVER_WALL token=$(cut -d , -f 1 tokens.csv)
at_exit 'kill_server "$server"'
# This directory is in memory, so that Secrets that are encrypted at rest stay off the disk. The caller deletes it.
objects=$(mktemp -d /dev/shm/orchestrator-try.XXXXXX) || exit
configure_curl
current_binary=$server_binary
cp flags present.flags; cp flags new.flags
[ $# = 0 ] || printf '%s\n' "$@" > new.flags
responds_at() { [ "$(send options --max-time 5 -o /dev/null "$url/$1")" = 200 ]; }
alive() { kill -0 "$server" 2> /dev/null; }
# `wait_at SECONDS PATH…` waits until the server answers at all paths.
wait_at() {
  end=$(($(date +%s) + $1)); shift
  for path; do
    until responds_at "$path"; do
      alive && [ "$(date +%s)" -lt "$end" ] || return
      sleep 0.2
    done
  done
}
# `restart new|present` starts that server in place of the one that runs. It never gets ready as a whole if it cannot
# read an object, so only the list of its kinds is waited for.
# Admission is off: it depends on who asks, and on other objects. PodSecurity stays, as its rules change with the version.
restart() {
  role=$1
  kill_server "$server"
  cp "$role.flags" flags
  server_binary=$dir/next-server
  set -- --enable-priority-and-fairness=false
  [ "$role" = new ] || server_binary=$current_binary
  # Pass on those that are set, except that the new server emulates no older version.
  for name in etcd-prefix service-node-port-range emulated-version; do
    value=$(setting "$name")
    [ -z "$value" ] || [ "$role $name" = "new emulated-version" ] || set -- "$@" "--$name=$value"
  done
  set -- "$@" $(grep -E '^--allow-privileged(=|$)' flags)
  # The admission plugins that `start_server` disables: all that the help lists as defaults, except PodSecurity.
  disabled_plugins=$("$server_binary" --help 2>&1 | sed -n 's/.*--enable-admission-plugins .*default enabled ones (\([^)]*\)).*/\1/p' |
    tr -d ' ' | sed 's/,PodSecurity,/,/')
  [ -n "$disabled_plugins" ] || { echo "error: its help does not list its admission plugins" > server.log; return 1; }
  start_server "$@"
  wait_at 120 version || return
  # A socket in the EncryptionConfiguration belongs to a KMS plugin.
  if grep -q -s '^[^#]*unix://' encryption.yaml && ! { wait_at 15 readyz/kms-providers || responds_at readyz/kms-provider-0; }
  then echo "error: it does not reach the KMS plugin that has the keys" >> server.log; return 1; fi
  # Source: the binaries of 1.24 and 1.25: without aggregated discovery, they lack the last check.
  wait_at 30 readyz/poststarthook/crd-informer-synced readyz/autoregister-completion \
    $(grep -aom1 apiservice-discovery-controller "$server_binary" | sed 's|^|readyz/poststarthook/|') || heading unready "$role"
}
# Report the last error in the server's log, and exit.
exit_with_error() { heading ended "$1"; grep -E '^[EF][0-9]|^[Ee]rror|^panic' server.log | tail -n 1 | body; exit 0; }

prefix=$(echo "/$(setting etcd-prefix | grep . || echo registry)/" | tr -s /)
# Without the API servers' internal keys, which no client sees.
list_keys() {
  ask_copy get --prefix --keys-only "$prefix" > listed 2> errors || impossible start "$(tail -n 1 errors)"
  awk -v prefix="$prefix" 'index($0, prefix) == 1 { print substr($0, length(prefix) + 1) }' listed |
    grep -v -E '^(masterleases|peerserverleases|ranges)/' > keys
}
# Write the keys of the rejected objects to `refused`, if they still exist.
# Events expire in the copy, too, and a server removes the defaults of its predecessor.
refused_keys() { list_keys; sed -n '/^@@/{n;s/^ //p;}' answers | grep -x -F -f - keys > refused; : > answers; }

list_keys
heading objects "$(wc -l < keys)" "$prefix"
restart new && ask_all new keys || exit_with_error new
refused_keys
# Only what fails twice counts: a server that has just started may not list all of its kinds yet.
[ ! -s refused ] || ask_all new refused || exit_with_error new
cat answers; heading asked new
if [ -s answers ]; then
  refused_keys
  restart present && ask_all present refused || exit_with_error present
  cat answers
fi
heading asked present

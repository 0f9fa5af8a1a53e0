# Settings and helpers for a temporary etcd. A script calls `export_copy` to pass these settings to later scripts:
#   dir            the working directory, which contains `snapshot.db`
#   programs       directories with binaries, separated by colons; "" to use the host's own
#   trailer        yes if the snapshot ends with a checksum, otherwise no
#   memory         etcd's memory limit in bytes
#   server_memory  the API server's memory limit in bytes
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
. ./maintenance/etcd/member.sh
dir=${ORCHESTRATOR_COPY_DIRECTORY:-} programs=${ORCHESTRATOR_COPY_PROGRAMS:-} trailer=${ORCHESTRATOR_COPY_TRAILER:-}
memory=${ORCHESTRATOR_COPY_MEMORY:-} server_memory=${ORCHESTRATOR_COPY_ROOM:-}
export_copy() {
  export ORCHESTRATOR_COPY_DIRECTORY="$1" ORCHESTRATOR_COPY_PROGRAMS="$2" ORCHESTRATOR_COPY_TRAILER="$3"
  export ORCHESTRATOR_COPY_MEMORY="$4" ORCHESTRATOR_COPY_ROOM="$5"
}
# `find_binary NAME` prints a path from `programs` or from the host's etcd, and otherwise from PATH.
find_binary() {
  binary=
  if [ -n "$programs" ]; then
    binary=$(echo "$programs" | tr : '\n' | while read -r at; do [ ! -x "$at/$1" ] || echo "$at/$1"; done | sed 1q)
  else
    binary=$(tool "$1")
  fi
  if [ -n "$binary" ]; then echo "$binary"; else command -v "$1"; fi
}
clock() { date +%s.%N; }
# Run etcdctl against the temporary etcd.
ask_copy() { ./etcdctl --endpoints=unix://127.0.0.1:1 --command-timeout=60s "$@"; }
# `tied` prints a prefix for a command that must die with this shell, and `limited BYTES` one that also throttles it.
tied() { ! setpriv --pdeathsig KILL true 2> /dev/null || echo setpriv --pdeathsig KILL; }
limited() {
  if command -v systemd-run > /dev/null && [ -d /run/systemd/system ] && [ "$(id -u)" = 0 ]; then
    # Source: systemd.resource-control(5): weights count among siblings, and the slice of all pods is at the top.
    echo "$(tied) systemd-run --scope --slice=-.slice --quiet --collect -p MemoryMax=$1 -p CPUWeight=10 -p IOWeight=10" \
      "nice -n 19"
  else
    echo "$(tied) nice -n 19"
  fi
}
# A temporary server has nothing to save.
kill_server() { [ -z "$1" ] || { kill -9 "$1"; wait "$1"; } 2> /dev/null; }

# Starts an etcd of the snapshot's minor version. It serves every Secret, so it listens on sockets in a directory that
# only root can enter. It has the lowest priority, and a memory limit in proportion to the database. etcd exits with the
# shell, even if the shell is killed. The next drill then removes the directory, because nobody holds its lock. The
# shell gets SIGPIPE if the client is gone.
# Source: for URLs `unix://HOST:PORT`, etcd listens on Unix sockets of that name in its working directory.
# Source: `etcdutl snapshot restore` checks the checksum of the snapshot.
# Source: etcd 3.5 waits for its election timeout, one second by default, even as the only member.
# Source: setpriv(1), `--pdeathsig`: the signal for a process whose parent exits. The setting survives execve(2).
# $1 directory; $2 binaries; $3 trailer: yes or no; $4 memory of etcd; $5 memory of an API server; $6 … for the next
# script
. ./at_exit.sh; . ./cluster/facts/frame.sh; . ./cluster/facts/layout.sh; . ./maintenance/etcd/member_tools.sh
# Parameters: directory programs trailer memory room rest...
umask 077
dir=$1 programs=$2 trailer=$3 memory=$4 room=$5; shift 5
started=
over() { [ -z "$started" ] || { kill -9 $started; wait; } 2> /dev/null; cd /; packed; rm -rf -- "$dir"; }
at_exit over
cd "$dir" || exit
if command -v flock > /dev/null; then
  exec 9< "$dir"; flock -n 9
  find "$(dirname -- "$dir")" -mindepth 1 -maxdepth 1 -type d -name 'served-*' -mmin +60 \
    -exec flock -n '{}' rm -rf -- '{}' ';'
fi
if [ -n "$programs" ]; then
  restore_tool=$(echo "$programs" | tr : '\n' | while read -r at; do bundled_restore_tool "$at"; done | sed 1q)
else
  unpacked; find_member_restore_tool
fi
unset -f etcdctl  # `command -v` must find the binary
place_of() {
  place=
  if [ "$1" = etcdutl ]; then
    place=$restore_tool
  elif [ -n "$programs" ]; then
    place=$(echo "$programs" | tr : '\n' | while read -r at; do [ ! -x "$at/$1" ] || echo "$at/$1"; done | sed 1q)
  else
    place=$(tool "$1")
  fi
  if [ -n "$place" ]; then echo "$place"; else command -v "$1"; fi
}
for name in etcd etcdctl etcdutl; do
  program=$(place_of "$name") || { head missing "$name"; exit 0; }
  cp "$program" "$dir/$name" || exit
done
head version; ./etcd --version | body
head tool; ./etcdutl version | body
skip=; [ "$trailer" = yes ] || skip=--skip-hash-check
clock() { date +%s.%N; }
head began; clock | body
nice -n 19 ./etcdutl snapshot restore snapshot.db --data-dir data --name drill \
  --initial-cluster drill=http://127.0.0.1:2 \
  --initial-advertise-peer-urls http://127.0.0.1:2 --initial-cluster-token "drill-$$" $skip > said 2>&1 ||
  { head failed restore; tail -n 5 said | body; exit 0; }
rm -f snapshot.db
head restored; clock | body
tied=; ! setpriv --pdeathsig KILL true 2> /dev/null || tied="setpriv --pdeathsig KILL"
limited() {
  if command -v systemd-run > /dev/null && [ -d /run/systemd/system ] && [ "$(id -u)" = 0 ]; then
    # Source: systemd.resource-control(5): weights count among siblings, and the slice of all pods is at the top.
    echo "$tied systemd-run --scope --slice=-.slice --quiet --collect -p MemoryMax=$1 -p CPUWeight=10 -p IOWeight=10" \
      "nice -n 19"
  else
    echo "$tied nice -n 19"
  fi
}
$(limited "$memory") ./etcd --name drill --data-dir data --listen-client-urls unix://127.0.0.1:1 \
  --advertise-client-urls unix://127.0.0.1:1 --listen-peer-urls unix://127.0.0.1:2 \
  --initial-advertise-peer-urls http://127.0.0.1:2 --listen-metrics-urls unix://127.0.0.1:3 \
  --quota-backend-bytes "$memory" --heartbeat-interval 20 --election-timeout 100 --log-level error > log 2>&1 &
started=$!
ask_it() { ./etcdctl --endpoints=unix://127.0.0.1:1 --command-timeout=60s "$@"; }
n=0
until ask_it --command-timeout=1s endpoint health > /dev/null 2>&1; do
  n=$((n + 1))
  if [ "$n" -ge 240 ] || ! kill -0 "$started" 2> /dev/null; then head failed start; tail -n 5 log | body; exit 0; fi
  sleep 0.25
done
head started; clock | body

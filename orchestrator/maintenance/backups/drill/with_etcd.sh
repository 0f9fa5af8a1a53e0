# Start an etcd on the snapshot that copy.sh describes, and run a command while it is up.
# It has the snapshot's minor version. It serves every Secret, so it listens on sockets in a directory that
# only root can enter. It has the lowest priority, and a memory limit in proportion to the database. etcd exits with the
# shell, even if the shell is killed. The next drill then removes the directory, because nobody holds its lock. The
# shell gets SIGPIPE if the client is gone.
# A failed stage is reported with its exit code, which is 0 for an etcd that runs but does not respond.
# Source: for URLs `unix://HOST:PORT`, etcd listens on Unix sockets of that name in its working directory.
# Source: `etcdutl snapshot restore` checks the checksum of the snapshot.
# Source: etcd 3.5 waits for its election timeout, one second by default, even as the only member.
# Source: setpriv(1), `--pdeathsig`: the signal for a process whose parent exits. The setting survives execve(2).
# From copy.sh:
#   dir, memory    the directory with `snapshot.db`, and etcd's memory limit in bytes
#   programs       the user's directories with binaries, separated by colons; "" to use the host's own
#   trailer        yes if the snapshot ends with a checksum
#   tied, limited  print a prefix that makes a command exit with this shell; `limited` also throttles it
#   ask_copy       runs etcdctl against the temporary etcd
. ./at_exit.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
. ./maintenance/etcd/clean_environment.sh
. ./maintenance/etcd/member_tools.sh
. ./maintenance/backups/drill/copy.sh
set -u
umask 077
clear_etcd_variables
etcd=
at_exit 'kill_server "$etcd"; cd /; unmount_images; rm -rf -- "$dir"'
cd "$dir" || exit

# Lock this directory, and delete the unlocked ones that killed drills left more than an hour ago.
if command -v flock > /dev/null; then
  exec 9< "$dir"; flock -n 9
  find "$(dirname -- "$dir")" -mindepth 1 -maxdepth 1 -type d -name 'served-*' -mmin +60 \
    -exec flock -n '{}' rm -rf -- '{}' ';'
fi

# Copy the binaries here.
if [ -n "$programs" ]; then
  restore_tool=$(echo "$programs" | tr : '\n' | while read -r at; do bundled_restore_tool "$at"; done | sed 1q)
else
  # Afterwards, `restore_tool` is set, and `root` is the root directory of this host's etcd.
  mount_member_image; find_member_restore_tool
  export ORCHESTRATOR_MEMBER_ROOT="$root"
fi
for name in etcd etcdctl etcdutl; do
  if [ "$name" = etcdutl ]; then binary=${restore_tool:-$(command -v etcdutl)}; else binary=$(find_binary "$name"); fi
  [ -n "$binary" ] || { heading missing "$name"; exit 0; }
  cp "$binary" "$dir/$name" || exit
done
heading version; ./etcd --version | body
heading tool; ./etcdutl version | body

# Restore the snapshot.
skip=; [ "$trailer" = yes ] || skip=--skip-hash-check
heading began; clock | body
nice -n 19 ./etcdutl snapshot restore snapshot.db --data-dir data --name drill \
  --initial-cluster drill=http://127.0.0.1:2 \
  --initial-advertise-peer-urls http://127.0.0.1:2 --initial-cluster-token "drill-$$" $skip > restore.log 2>&1 ||
  { heading failed restore $?; tail -n 99 restore.log | body; exit 0; }
rm -f snapshot.db
heading restored; clock | body

# Start etcd, and wait until it is healthy.
$(limited "$memory") ./etcd --name drill --data-dir data --listen-client-urls unix://127.0.0.1:1 \
  --advertise-client-urls unix://127.0.0.1:1 --listen-peer-urls unix://127.0.0.1:2 \
  --initial-advertise-peer-urls http://127.0.0.1:2 --listen-metrics-urls unix://127.0.0.1:3 \
  --quota-backend-bytes "$memory" --heartbeat-interval 20 --election-timeout 100 --log-level error > log 2>&1 &
etcd=$!
n=0
until ask_copy --command-timeout=1s endpoint health > health.log 2>&1; do
  n=$((n + 1))
  if [ "$n" -ge 240 ] || ! kill -0 "$etcd" 2> /dev/null; then
    kill -0 "$etcd" 2> /dev/null || wait "$etcd"
    heading failed start $?
    if [ -s log ]; then tail -n 99 log; else tail -n 99 health.log; fi | body
    exit 0
  fi
  sleep 0.25
done
heading started; clock | body
$(tied) "$@"

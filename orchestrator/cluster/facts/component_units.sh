# Find the systemd units of components, running or not. `unit_of_process PID NAME` prints the unit of a running
# process, `units_of NAME` all units that would start a binary, and `server_unit NAME` the unit of a Kubernetes
# component. `holds UNIT` prints the drop-ins with which runs keep a unit stopped.
# Source: cgroups(7): the control group of a service's process is named after the unit.
. ./cluster/facts/processes.sh
. ./cluster/facts/services_unit.sh
# `services NAME` (processes.sh) prints the IDs of the processes of that name that belong to no pod.
# `starts UNIT NAME` succeeds if the unit starts that binary.
# A shell that starts the binary counts, as in Fedora's unit. A backup job that only mentions /var/lib/etcd does not.
starts() { property "$1" ExecStart | grep -q -E "path=([^ ]*/)?($2 |(ba)?sh .*bin/$2[\" ])"; }
# The process may belong to the unit of cron, sshd or a supervisor.
unit_of_process() (
  candidate=$(sed -n 's#.*/\([^/]*\.service\)$#\1#p' "/proc/$1/cgroup" 2> /dev/null | sed 1q)
  [ -n "$candidate" ] || exit 0
  if [ "$(property "$candidate" MainPID)" = "$1" ] || starts "$candidate" "$2"; then echo "$candidate"; fi
)
# The candidates have a similar name, or mention the binary in their unit file. The shortest name comes first.
units_of() (
  for candidate in $({
    systemctl list-units --all --plain --no-legend "*${1#kube-}*.service"
    grep -l -s -E "^ExecStart.*$1" /etc/systemd/system/*.service /usr/local/lib/systemd/system/*.service \
      /usr/lib/systemd/system/*.service /lib/systemd/system/*.service | sed -e 's#.*/##' -e '/@\.service$/d'
  } 2> /dev/null | awk '{ print length($1), $1 }' | sort -k1,1n -k2 | uniq | cut -d' ' -f2); do
    if starts "$candidate" "$1"; then echo "$candidate"; fi
  done
)
# `unit_arguments UNIT` prints one argument per line. If the unit starts a shell, these are the words of its commands.
unit_arguments() { unit_env_and_args "$1" | sed -n 's/^arg //p' | tr -d "\"';" | tr ' ' '\n'; }
# Ignore a unit that is both stopped and disabled.
server_unit() (
  for process in $(services "$1"); do unit_of_process "$process" "$1"; done | sed 1q | grep . && exit
  for candidate in $(units_of "$1"); do
    if [ "$(property "$candidate" ActiveState)" != inactive ] || [ -n "$(holds "$candidate")" ] ||
      systemctl is-enabled --quiet -- "$candidate"; then echo "$candidate"; exit; fi
  done
)
holds() { ls "/etc/systemd/system/$1.d/"orchestrator-hold-*.conf 2> /dev/null || true; }
# Skip the temporary API server of a drill, which uses Unix sockets.
serving_process() {
  for process in $(services kube-apiserver); do
    lines_of "$process" cmdline | grep -q -e '^--etcd-servers=unix:' || echo "$process"
  done | sed 1q
}

# Switch a service to another version of its binary, and restart it. If the new process exits immediately, switch back.
# That happens here on the host, so it also works if the connection is lost.
# $1 the unit, $2 the binary, $3 the new version, $4 the version to roll back to or "", $5 how many seconds the new
# process must stay up, $6 the port whose connections are closed when the server stops or "", $7 … tools to switch, too
#
# A server that stops closes its port at once, and then waits for watches that never end: the API server for 60 s.
# Requests in flight get 2 s. Source: docs/dev/decisions/0008.
# Parameters: unit program version before lasts port tools...
. ./maintenance/kubeadm/packages/files/switch.sh
. ./cluster/facts/sockets.sh
unit=$1 program=$2 version=$3 before=$4 lasts=$5 port=$6
shift 6
main_pid() { systemctl show --property=MainPID --value -- "$unit"; }
# Restart the unit, and fail unless the new process stays up. 8 polls are the 2 s for requests in flight.
restart() {
  old=$(main_pid) closed_polls=0
  # Source: systemd.unit(5), StartLimitBurst: after a crash loop, systemd refuses to start the unit.
  systemctl reset-failed -- "$unit" 2> /dev/null
  systemctl restart -- "$unit" & restarting=$!
  # While the old process is shutting down, count the polls since it closed its port. A PID of 0 means no process.
  while [ -n "$port" ] && [ "$old" != 0 ] && [ "$(main_pid)" = "$old" ] && kill -0 "$restarting" 2> /dev/null; do
    if listens "$port"; then closed_polls=0; else closed_polls=$((closed_polls + 1)); fi
    [ "$closed_polls" -lt 8 ] || close_sockets "( sport = :$port )"
    sleep 0.25
  done
  wait "$restarting" || return
  started=$(main_pid)
  [ "$started" != 0 ] && sleep "$lasts" && [ "$(main_pid)" = "$started" ]
}
since=$(date +%s)
switch_program "$program" "$version" || exit
if restart; then
  for tool; do switch_program "$tool" "$version" || exit; done
  exit 0
fi
# Print the last error in the unit's log, without the log format, passwords in URLs and the values of invalid flags.
journalctl --unit="$unit" --since="@$since" --output=cat --no-pager 2> /dev/null |
  grep -E '^(Error|error|[EF][0-9]{4} |panic: |flag provided|invalid )|"level":"(fatal|panic)"' | tail -n 1 |
  sed -e 's#\(://[^/@ ]*:\)[^/@ ]*@#\1***@#g' -e 's/^[EF][0-9]\{4\} [^]]*\] //' \
    -e 's/^{.*"error":"\([^"]*\)".*/\1/' -e 's/^{.*"msg":"\([^"]*\)".*/\1/' \
    -e 's/^"command failed" err="\(.*\)"$/\1/' -e 's/\(invalid [a-z ]*\) \\*".*" for /\1 for /' | cut -c 1-400 >&2
# Exit with code 3 if the old version is running again, and with 4 if it is not.
[ -n "$before" ] && switch_program "$program" "$before" && restart || exit 4
exit 3

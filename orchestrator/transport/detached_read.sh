. ./transport/detached_alive.sh
# `out` and `err` are the numbers of bytes that the caller has already read.
dir=$1 out=$2 err=$3 max_bytes=$4 wait_s=$5
# Print one line with the state, the exit status, and how many new bytes of stdout and stderr follow. Wait up to $wait_s
# seconds for a change, measured by the clock, because one check can take a second on a busy host. Everything goes to
# one stream, because sudo may print to the other. Source: proc(5), `uptime`.
# States: absent (not started), running, ended, late (killed after its timeout), vanished (no exit status).
seconds() { read -r uptime_s _ < /proc/uptime; uptime_s=${uptime_s%.*}; }
seconds
end=$((uptime_s + wait_s)) quiet_at=$((uptime_s + 3))
sizes() {
  # shellcheck disable=SC2046
  set -- $(stat -c %s "$dir/stdout" "$dir/stderr" 2> /dev/null)
  [ "$#" = 2 ] || set -- 0 0
  out_bytes=$(($1 - out)) err_bytes=$(($2 - err))
}
while :; do
  if [ ! -e "$dir/started" ]; then echo absent - 0 0; exit 0; fi
  # Check `alive` before `rc`, or a command that exits in between would seem to have vanished.
  state="vanished -"; if alive "$dir"; then state="running -"; fi
  # Releases before 0.3.0 leave an empty `rc` on a full disk.
  if [ -s "$dir/rc" ]; then state="ended $(cat "$dir/rc")"; fi
  if [ -e "$dir/rc" ] && [ -e "$dir/timed_out" ]; then state="late -"; fi
  sizes
  [ "$state" = "running -" ] && [ "$out_bytes" -le 0 ] && [ "$err_bytes" -le 0 ] || break
  seconds
  [ "$uptime_s" -lt "$end" ] || break
  # Ten checks a second would take much of a small machine's CPU from a long command.
  if [ "$uptime_s" -lt "$quiet_at" ]; then sleep 0.1; else sleep 0.5; fi
done
[ "$out_bytes" -le "$max_bytes" ] || out_bytes=$max_bytes
[ "$err_bytes" -le "$max_bytes" ] || err_bytes=$max_bytes
echo "$state $out_bytes $err_bytes"
tail -c "+$((out + 1))" "$dir/stdout" 2> /dev/null | head -c "$out_bytes"
tail -c "+$((err + 1))" "$dir/stderr" 2> /dev/null | head -c "$err_bytes"

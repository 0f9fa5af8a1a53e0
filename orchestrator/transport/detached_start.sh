# Save the script on standard input as `$dir/run` and start it, unless it was started before.
# Exit codes: 73 the directory belongs to another command; 74 the script arrived damaged; 75 it did not start.
dir=$1 unit=$2 argv=$3 digest=$4 systemd=$5 identifying_args=$6
set -eu; umask 077
mkdir -p -- "$dir"
# The directory belongs to a different command if the last words differ.
[ ! -e "$dir/argv" ] || case $(cat "$dir/argv") in *"$identifying_args") ;; *) exit 73 ;; esac
if [ ! -e "$dir/started" ]; then
  new="$dir/run.$$"
  cat > "$new"
  [ "$(sha256sum < "$new")" = "$digest  -" ] || exit 74
  printf '%s' "$argv" > "$dir/argv.$$"; mv -- "$dir/argv.$$" "$dir/argv"
  # Drop variables that belong to the login session, or to the unit or terminal that orchestrator itself runs in.
  (unset XDG_SESSION_ID XDG_RUNTIME_DIR DBUS_SESSION_BUS_ADDRESS SSH_AUTH_SOCK SSH_TTY \
    NOTIFY_SOCKET LISTEN_FDS LISTEN_PID INVOCATION_ID JOURNAL_STREAM; export -p) > "$dir/environment.$$"
  mv -- "$dir/environment.$$" "$dir/environment"
  mv -- "$new" "$dir/run"
  # --collect removes a failed unit, so that its name is free again. Type=exec: fail if the program cannot be started.
  # Source: systemd-run(1); systemd.service(5), since systemd 240.
  if [ "$systemd" = yes ] && [ -d /run/systemd/system ] && command -v systemd-run > /dev/null; then
    systemd-run --quiet --collect --unit="$unit" --property=Type=exec --property=TimeoutStopSec=10 \
      --description="orchestrator: $unit" /bin/sh "$dir/run" \
      || systemctl is-active --quiet "$unit" || [ -e "$dir/started" ]
  else
    setsid /bin/sh "$dir/run" < /dev/null > /dev/null 2>&1 &
  fi
  i=0
  while [ ! -e "$dir/started" ] && [ "$i" -lt 100 ]; do sleep 0.1; i=$((i + 1)); done
fi
[ -e "$dir/started" ] || exit 75

# `alive DIRECTORY`: whether the process that wrote `started` there is still running. A process ID can be reused, so the
# start time is compared too. A zombie counts as exited. Uses only builtins, because it runs several times a second.
# Source: proc(5), `stat`.
alive() {
  read -r pid began boot < "$1/started" || return 1
  read -r now < /proc/sys/kernel/random/boot_id || return 1
  [ "$boot" = "$now" ] || return 1
  { read -r line < "/proc/$pid/stat"; } 2> /dev/null || return 1
  set -- $line
  # Field 22 is the start time, and field 3 the state.
  [ "${22:-}" = "$began" ] && [ "$3" != Z ]
}

# Run a command once all of its standard input has arrived. Otherwise exit with 74, and do not start it.
# A command cannot tell a broken connection from the end of its input. Source: OpenSSH, `session.c`: when a connection
# ends, sshd closes the pipes of a command without a terminal, and sends it no signal.
# The input waits in a file that has no name. Small input may be a key, so it stays in memory where there is a tmpfs.
# The variables have a prefix, because the command would inherit a changed variable of the environment.
# Parameters: size_bytes command...
orchestrator_buffer() { orchestrator_input=$(mktemp "$1/orchestrator.XXXXXX" 2> /dev/null); }
if [ "$1" -le 8388608 ]; then
  orchestrator_buffer /dev/shm || orchestrator_buffer /run
else
  orchestrator_buffer /var/lib || orchestrator_buffer /var/tmp
fi || orchestrator_input=$(mktemp) || exit 74
# shellcheck disable=SC2094  # each descriptor has its own offset: one writes, one counts, and one is for the command
exec 3> "$orchestrator_input" 4< "$orchestrator_input" 5< "$orchestrator_input"
rm -f -- "$orchestrator_input"
cat >&3 || { echo "cannot store $1 bytes of input in ${orchestrator_input%/*}" >&2; exit 74; }
[ $(($(wc -c <&4))) -eq "$1" ] || { echo "the input is incomplete, so the command was not started" >&2; exit 74; }
shift
exec "$@" <&5 3>&- 4<&- 5<&-

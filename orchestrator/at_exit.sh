# `at_exit COMMAND` cleans up when the shell exits, even on a signal or a closed output pipe. Later signals interrupt
# neither the command nor its children. Source: timeout(1) forwards its own SIGTERM to its whole process group, so a
# shell that is terminated along with all of its processes gets two. dash(1) runs no EXIT trap for an untrapped signal.
at_exit() {
  # shellcheck disable=SC2064  # expand the command now
  trap "trap '' HUP INT TERM PIPE; $1" EXIT
  trap "trap '' HUP INT TERM PIPE; exit 143" HUP INT TERM PIPE
}

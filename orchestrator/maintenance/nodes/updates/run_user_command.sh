# Run the user's command next to its files, with the umask of an ordinary root shell.
# Parameters: directory node run command...
mkdir -p "$1" && cd "$1" || exit
export ORCHESTRATOR_NODE="$2" ORCHESTRATOR_RUN="$3" PATH="$PATH:/usr/local/sbin:/usr/local/bin"
shift 3
umask 022
"$@"

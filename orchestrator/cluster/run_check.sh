# Run the command of a health check on this machine. Exit code 1 is reserved for its own "not healthy".
# Parameters: directory kubeconfig command
cd "$1" || exit 126
[ -z "$2" ] || export KUBECONFIG="$2"
exec sh -ec "$3"

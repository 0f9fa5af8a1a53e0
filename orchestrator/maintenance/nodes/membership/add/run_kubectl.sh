# Run kubectl against this host's API server.
# Parameters: arguments...
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/own_api.sh
own_api "$@"

# $1 … its arguments
# Parameters: arguments...
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/own_api.sh
own_api "$@"

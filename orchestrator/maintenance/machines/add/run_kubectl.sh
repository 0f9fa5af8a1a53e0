# $1 … its arguments
. ./cluster/facts/own_api.sh
# Parameters: arguments...
own_api "$@"

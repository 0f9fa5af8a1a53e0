# $1 … its arguments
. ./cluster/facts/own_api.sh
own_api "$@"

# Delete a bootstrap token.
# $1 the token's id; $2 the name of a node to delete, or nothing
# `own_api` runs kubectl against this host's API server.
# Parameters: token_id delete_node
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/own_api.sh
own_api -n kube-system delete secret "bootstrap-token-$1" --ignore-not-found || exit
[ -z "$2" ] || own_api delete node "$2" --ignore-not-found

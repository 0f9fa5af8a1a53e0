# Print the node list as JSON, from this host's own API server.
# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/ask_cluster.sh
set -u
section nodes own_api --request-timeout=20s get --raw /api/v1/nodes

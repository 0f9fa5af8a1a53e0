. ./commands/certificates/ask_cluster.sh
section nodes own_api --request-timeout=5s get --raw /api/v1/nodes

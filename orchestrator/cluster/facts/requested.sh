# Print the metrics of the deprecated APIs that clients have requested from this host's API server.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
set -u
heading requested; api get --raw /metrics | grep '^apiserver_requested_deprecated_apis{' | body

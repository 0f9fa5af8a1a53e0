# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
set -u
heading requested; api get --raw /metrics | grep '^apiserver_requested_deprecated_apis{' | body

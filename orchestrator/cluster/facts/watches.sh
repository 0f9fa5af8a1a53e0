# Count the watches on pods, Services and EndpointSlices that this host's API server serves.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
set -u
heading watches
api get --raw /metrics | grep '^apiserver_longrunning_requests{.*verb="WATCH"' \
  | grep -E 'resource="(pods|services|endpointslices)"' | awk '{ sum += $NF } END { print sum + 0 }' | body

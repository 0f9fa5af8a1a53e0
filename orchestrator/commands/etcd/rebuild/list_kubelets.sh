# Restored Node objects show as Ready, as in the snapshot; only a renewed lease proves a running kubelet. Ages use the
# host's own clock. Source: a kubelet renews its lease every 10 s, and counts as gone after 40 to 50 s.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/own_api.sh
set -u
api() { own_api --request-timeout=10s "$@"; }
ready='{.status.conditions[?(@.type=="Ready")].status} {.status.conditions[?(@.type=="Ready")].message}'
nodes=$(api get nodes -o "jsonpath={range .items[*]}{.metadata.name} $ready{\"\\n\"}{end}" 2> /dev/null) || exit 0
leases=$(api -n kube-node-lease get leases \
  -o 'jsonpath={range .items[*]}{.metadata.name} {.spec.renewTime}{"\n"}{end}' 2> /dev/null) || exit 0
now=$(date +%s)
echo "$nodes" | while read -r name status message; do heading node "$name" "$status"; echo "$message" | body; done
echo "$leases" | while read -r name time; do
  [ -z "$time" ] || heading lease "$name" "$((now - $(date -d "$time" +%s)))"
done
heading end

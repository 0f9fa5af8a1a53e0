# Print a namespace and its objects from the temporary API server. $1 the kind, or "" for all; $2 the namespace.
# `serve_api` starts that server, and saves `kubectl api-resources` as the file `kinds`. `k` is kubectl for it.
# Parameters: arguments...
# Runs after: maintenance/etcd/with_member.sh
# Runs after: maintenance/backups/drill/with_snapshot.sh
# Runs after: maintenance/backups/drill/with_etcd.sh
. ./maintenance/backups/drill/serve_api.sh
set -u
serve_api
kind=$1 namespace=$2
# Print RESOURCE[.VERSION.GROUP] of all namespaced resources except events and leases, each followed by a comma.
# The lines of `kinds` are: NAME [SHORTNAMES] APIVERSION NAMESPACED KIND.
namespaced_resources() {
  awk '$(NF - 1) == "true" { n = split($(NF - 2), v, "/"); print n == 2 ? $1 "." v[2] "." v[1] : $1 }' kinds |
    grep -vE '^(events|leases)(\.|$)' | tr '\n' ,
}
[ -n "$kind" ] || kind=$(namespaced_resources)
k --request-timeout=60s get -o json -- namespace "$namespace" > object 2> errors && { heading namespace; body < object; }
get_json 300s --namespace="$namespace" -- "${kind%,}" > objects
heading objects; body < objects
heading served; body < kinds
heading said; body < errors
heading ended

# $1 kind, or "" for all; $2 namespace
# Parameters: arguments...
# Runs after: maintenance/etcd/with_member.sh
# Runs after: maintenance/backups/drill/with_snapshot.sh
# Runs after: maintenance/backups/drill/with_etcd.sh
. ./maintenance/backups/drill/serve_api.sh
set -u
serve_api
kind=$1 namespace=$2
every() {
  awk '$(NF - 1) == "true" { n = split($(NF - 2), v, "/"); print n == 2 ? $1 "." v[2] "." v[1] : $1 }' kinds |
    grep -vE '^(events|leases)(\.|$)' | tr '\n' ,
}
[ -n "$kind" ] || kind=$(every)
k --request-timeout=60s get -o json -- namespace "$namespace" > object 2> said && { heading namespace; body < object; }
k --request-timeout=300s get --namespace="$namespace" --show-managed-fields -o json -- "${kind%,}" > objects 2> said
heading objects; body < objects
heading served; body < kinds
heading said; body < said
heading ended

# $1 kind, or "" for all; $2 namespace
. ./maintenance/backups/drill/serve_api.sh
kind=$1 namespace=$2
every() {
  awk '$(NF - 1) == "true" { n = split($(NF - 2), v, "/"); print n == 2 ? $1 "." v[2] "." v[1] : $1 }' kinds |
    grep -vE '^(events|leases)(\.|$)' | tr '\n' ,
}
[ -n "$kind" ] || kind=$(every)
k --request-timeout=60s get -o json -- namespace "$namespace" > object 2> said && { head namespace; body < object; }
k --request-timeout=300s get --namespace="$namespace" --show-managed-fields -o json -- "${kind%,}" > objects 2> said
head objects; body < objects
head served; body < kinds
head said; body < said
head ended

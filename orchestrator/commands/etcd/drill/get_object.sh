# $1 kind; $2 namespace; $3 name
# Parameters: arguments...
# Runs after: maintenance/etcd/with_member.sh
# Runs after: maintenance/backups/drill/with_snapshot.sh
# Runs after: maintenance/backups/drill/with_etcd.sh
. ./maintenance/backups/drill/serve_api.sh
set -u
serve_api
kind=$1 namespace=$2 name=$3
take() {
  k --request-timeout=60s get --namespace="$namespace" --show-managed-fields -o json -- "$1" "$name" > object 2> said
}
stored() { sed -n "s#.*$STORED_AS.*#\\3.\\2.\\1#p" said | sed 1q; }
if take "$kind" || { as=$(stored); [ -n "$as" ] && take "$as"; }; then
  heading object; body < object
else
  heading served; body < kinds
  heading said; body < said
fi
heading ended

# $1 kind; $2 namespace; $3 name
. ./maintenance/backups/drill/serve_api.sh
kind=$1 namespace=$2 name=$3
take() {
  k --request-timeout=60s get --namespace="$namespace" --show-managed-fields -o json -- "$1" "$name" > object 2> said
}
stored() { sed -n "s#.*$STORED_AS.*#\\3.\\2.\\1#p" said | sed 1q; }
if take "$kind" || { as=$(stored); [ -n "$as" ] && take "$as"; }; then
  head object; body < object
else
  head served; body < kinds
  head said; body < said
fi
head ended

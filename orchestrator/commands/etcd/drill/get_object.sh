# Print one object from the temporary API server, or else kubectl's error and the served kinds.
# $1 the kind; $2 the namespace; $3 the name
# `serve_api` starts that server, and saves `kubectl api-resources` as the file `kinds`. `k` is kubectl for it.
# Parameters: arguments...
# Runs after: maintenance/etcd/with_member.sh
# Runs after: maintenance/backups/drill/with_snapshot.sh
# Runs after: maintenance/backups/drill/with_etcd.sh
. ./maintenance/backups/drill/serve_api.sh
set -u
serve_api
kind=$1 namespace=$2 name=$3
get_as() { get_json 60s --namespace="$namespace" -- "$1" "$name" > object; }
# If the request needed a conversion webhook, print KIND.VERSION.GROUP of the stored version, which needs none.
# `STORED_AS`, from serve_api.sh, matches that error, and captures the group, the version and the kind.
stored_kind() { sed -n "s#.*$STORED_AS.*#\\3.\\2.\\1#p" errors | sed 1q; }
if get_as "$kind" || { fallback=$(stored_kind); [ -n "$fallback" ] && get_as "$fallback"; }; then
  heading object; body < object
else
  heading served; body < kinds
  heading said; body < errors
fi
heading ended

# `api …` is `own_api` with a timeout. Errors are part of the output. A busy, slow host needs over 3 s for one request.
. ./cluster/facts/frame.sh
. ./cluster/facts/own_api.sh
. ./cluster/facts/node_programs.sh
api() { own_api --request-timeout=10s "$@" 2>&1; }
# The host runs an etcd member, and is not meant to run an API server. own_api.sh sets `address` to that of the host's
# API server, if it has one.
only_etcd() { [ -z "$address" ] && [ ! -f /etc/kubernetes/admin.conf ] && [ -n "$(unit_of etcd)" ]; }
# `failing_checks ANSWER` prints the checks that fail in an answer to /readyz, on one line.
# Source: kube-apiserver lists each as `[-]NAME failed: REASON`; kubectl quotes that list in its error.
failing_checks() { printf '%s\n' "$1" | grep -o '\[-][^ ]*' | cut -c 4- | paste -s -d ' ' -; }
# `keep_checking SECONDS START` ends a round of checks: it pauses, or fails once that time has passed. Unless
# SECONDS is 0, it also requires three rounds, because one stalled request could fill the whole time.
rounds=0
keep_checking() {
  rounds=$((rounds + 1))
  [ "$1" -gt 0 ] && { [ "$rounds" -lt 3 ] || [ "$(date +%s)" -lt $(($2 + $1)) ]; } && sleep 0.5
}

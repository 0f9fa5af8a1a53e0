# `serve_api` starts the API server of `api_server.sh`, without webhooks and policies, and waits until it serves all
# kinds. It saves standard input as the file `input`, and the output of `kubectl api-resources` as `kinds`.
# The input has a line `prefix ETCD_PREFIX`, and a line `definition NAME` for each CRD.
# From api_server.sh: `prepare_server` sets `server_binary`; `start_server` reads `disabled_plugins`, and sets `server`
# to the PID; `k` is kubectl for that server.
. ./maintenance/backups/drill/api_server.sh
# Converting a custom resource from its stored version to the requested one may need a webhook. No webhook is reachable
# here, so the request is repeated with the stored version, which the error contains.
# Source: k8s.io/apiextensions-apiserver 1.36.
STORED_AS='conversion webhook for \([^ ,/]*\)/\([^ ,/]*\), Kind=\([A-Za-z0-9]*\) failed'
# `get_json TIMEOUT ARGUMENT…` prints objects with their managed fields, and writes errors to the file `errors`.
# Seen with kubectl 1.20.3: it has no flag for them, because it always prints them.
get_json() {
  get_timeout=--request-timeout=$1; shift
  k "$get_timeout" get --show-managed-fields -o json "$@" 2> errors && return
  grep -q 'unknown flag: --show-managed-fields' errors && k "$get_timeout" get -o json "$@" 2> errors
}
serve_api() {
  prepare_server
  cat > input
  sed -n 's/^definition //p' input > definitions
  heading server-began; clock | body
  # Only this line lists plugins. Source: a run of 1.31.4, which has MutatingAdmissionPolicy only as a feature gate.
  "$server_binary" --help 2>&1 | grep -e '--disable-admission-plugins strings' > help
  for plugin in MutatingAdmissionWebhook ValidatingAdmissionWebhook MutatingAdmissionPolicy ValidatingAdmissionPolicy; do
    ! grep -q "$plugin" help || disabled_plugins=$disabled_plugins,$plugin
  done
  etcd_prefix=$(sed -n 's/^prefix //p' input)
  start_server ${etcd_prefix:+"--etcd-prefix=$etcd_prefix"}
  # Do not wait for its caches or KMS plugins. If Secrets cannot be decrypted, their cache never fills, but everything
  # else can still be read. A request for Secrets then returns the error.
  # Source: k8s.io/apiserver 1.37, `server/options/encryptionconfig`: KMS v2 plugins share one check; v1 has one each.
  skipped_checks='exclude=informer-sync&exclude=kms-providers&exclude=kms-provider-0&exclude=kms-provider-1'
  n=0
  until k --request-timeout=5s get --raw "/readyz?$skipped_checks" > readiness 2>&1; do
    n=$((n + 1))
    if [ "$n" -ge 480 ] || ! kill -0 "$server" 2> /dev/null; then
      heading failed server; { grep -E '^[EF][0-9]|^[Ee]rror' server.log || cat readiness; } | tail -n 5 | body; exit 0
    fi
    sleep 0.25
  done
  # Custom resources are served some time after it is ready; never if their CRD is not established.
  n=0
  # awk prints the CRDs in `definitions` whose NAME.GROUP is not in `kinds` yet.
  until k api-resources --verbs=list --no-headers 2> /dev/null | sed -e 's/  */ /g' > kinds &&
    [ -z "$(awk 'FNR == NR { g = $(NF - 2); sub("/.*", "", g); s[$1 "." g]; next } !($1 in s)' kinds definitions)" ]; do
    n=$((n + 1)); [ "$n" -lt 60 ] || break
    sleep 0.5
  done
  heading ready; clock | body
  ask kubernetes k get --raw /version
}

# Starts the API server of `api_server.sh`, without webhooks and policies, and waits until it serves all kinds.
. ./etcd/drill/api_server.sh
cat > input
sed -n 's/^definition //p' input > definitions
head server-began; clock | body
"$program" --help > help 2>&1
for plugin in MutatingAdmissionWebhook ValidatingAdmissionWebhook MutatingAdmissionPolicy ValidatingAdmissionPolicy; do
  ! grep -q "$plugin" help || off=$off,$plugin
done
start_server
# Its caches are not waited for: where Secrets cannot be decrypted, that of Secrets is never filled, and the rest can be
# read all the same; nor are plugins that have keys. Who asks for Secrets is told.
# Source: k8s.io/apiserver 1.37, `server/options/encryptionconfig`: plugins of KMS v2 are one check, of v1 one each.
unasked='exclude=informer-sync&exclude=kms-providers&exclude=kms-provider-0&exclude=kms-provider-1'
n=0
until k --request-timeout=5s get --raw "/readyz?$unasked" > said 2>&1; do
  n=$((n + 1))
  if [ "$n" -ge 480 ] || ! kill -0 "$server" 2> /dev/null; then
    head failed server; { grep -E '^[EF][0-9]|^[Ee]rror' server.log || cat said; } | tail -n 5 | body; exit 0
  fi
  sleep 0.25
done
# Custom resources are served some time after it is ready; those whose definition is not established never are.
n=0
until k api-resources --verbs=list --no-headers 2> /dev/null | sed -e 's/  */ /g' > kinds &&
  [ -z "$(awk 'FNR == NR { g = $(NF - 2); sub("/.*", "", g); s[$1 "." g]; next } !($1 in s)' kinds definitions)" ]; do
  n=$((n + 1)); [ "$n" -lt 60 ] || break
  sleep 0.5
done
# A custom resource may have to be converted by a webhook, from the version that it was stored in to that which is asked
# for. No webhook is reached here: so it is asked for again as it was stored, which the error names.
# Source: k8s.io/apiextensions-apiserver 1.36.
STORED_AS='conversion webhook for \([^ ,/]*\)/\([^ ,/]*\), Kind=\([A-Za-z0-9]*\) failed'
head ready; clock | body
ask kubernetes k get --raw /version

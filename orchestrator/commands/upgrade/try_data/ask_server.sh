# `ask_all ROLE KEYS` asks the server about each object in a file of etcd's keys, and writes to `answers` a section for
# each one that does not pass: `@@ROLE update|create|unserved STATUS`, the key, and the server's answer.
#
# Each object is requested individually, because a list fails as a whole at the first one that cannot be read. An empty
# patch reads, converts and validates the object as an update. Its answer is sent back as a new object, because
# validation ratchets: an update may keep what a new object may not have.
# Source: k8s.io/apiserver 1.36, `DryRunnableStorage.Create`: 409 comes after validation and admission, so it is a pass.
# 405 is for kinds that only the server creates.
# Source: Kubernetes 1.34, `SpecialDefaultResourcePrefixes`, for the keys that are not named like their resource.
# Source: k8s.io/apiextensions-apiserver 1.36: a custom resource needs no webhook in the version that it is stored in.
#
# `try_data.sh` provides `restart ROLE` (new or present), `next_to_server`, which runs a command in the server's network
# namespace, and `k`, which is kubectl for that server. `$paths` is the awk program that turns keys into lines of a batch.
# shellcheck disable=SC2154 # `try_data.sh` sets the directories, the port and the token
paths='
. ./commands/upgrade/try_data/paths.awk
'
versions='{.spec.versions[?(@.storage==true)].name} {.spec.versions[?(@.served==true)].name}'
configure_curl() {
  # The objects are the server's own, so the search for unknown fields would only cost time.
  url=https://127.0.0.1:$port query='dryRun=All&fieldValidation=Ignore'
  # The API server indents its answers for clients that are named curl.
  cat > options << END
silent
http1.1
fail-early
noproxy = "*"
max-time = 30
user-agent = "orchestrator"
cacert = "$dir/certs/apiserver.crt"
header = "Authorization: Bearer $token"
write-out = "%{http_code}\\n"
END
}
send() { next_to_server curl -q -K "$@"; }
# A batch has one line for each object: `COLLECTION_PATH NAME KEY`. awk turns the lines into a configuration for curl.
# The response for line N goes to `$objects/update.N` or `create.N`; its HTTP status to `update.codes` or `create.codes`.
ask_updates() {
  awk -v url="$url" -v query="$query" -v at="$objects" '
    { print "url = " url $1 "/" $2 "?" query "\noutput = " at "/update." NR }' "$1" |
    send options -K - -X PATCH -H 'Content-Type: application/merge-patch+json' -d '{}' > update.codes
}
# Send each object that passed the update back as a new one.
# Values that the server assigned to a Service or a Job would conflict, or be rejected, in a new one.
ask_creations() {
  paste -d ' ' update.codes "$1" | awk -v at="$objects" '$2 ~ /v1\/namespaces\/[^\/]*\/(services|jobs)$/ {
    if ($1 == 200 && $2 ~ /^\/(api|apis\/batch)\/v1\//) print at "/update." NR }' |
    xargs -r sed -i -E -e 's/"(nodePort|healthCheckNodePort)":[0-9]+/"\1":0/g' \
      -e 's/"clusterIP":"[0-9a-f.:]+","clusterIPs":\[[^]]*\]/"clusterIP":""/' \
      -e 's/"manualSelector":false,//' -e '/^\{"kind":"Job"/s/"selector":\{"match/"manualSelector":true,&/'
  paste -d ' ' update.codes "$1" | awk -v url="$url" -v query="$query" -v at="$objects" '
    FILENAME == "options" { options = options $0 "\n"; next }
    $1 == 200 {
      printf "%s%sheader = \"Content-Type: application/json\"\n", many++ ? "next\n" : "", options
      print "url = " url $2 "?" query "\ndata-binary = @" at "/update." FNR "\noutput = " at "/create." FNR
    }' options - > creations
  : > create.codes
  [ ! -s creations ] || send creations > create.codes
}
# Fails if a request got no response, which curl reports as status 000.
ask_batch() {
  rm -f -- "$objects"/*
  ask_updates "$1" && ask_creations "$1" && ! grep -q '^000' update.codes create.codes
}
# `note_refusals ROLE BATCH` appends a section to `answers` for each object whose update or creation failed.
note_refusals() {
  awk -v role="$1" -v at="$objects" '{
    verb = "update"; getline status < "update.codes"
    if (status == 200) { verb = "create"; getline status < "create.codes" }
    if (status == 201 || (status ~ /^40[59]$/ && verb == "create")) next
    sub(/^[^ ]* [^ ]* /, ""); file = at "/" verb "." NR
    text = ""; getline text < file; close(file)
    print "@@" role " " verb " " status "\n " $0 "\n " substr(text, 1, 65536)
  }' "$2" >> answers
}
ask_all() {
  rm -f batch.*; : > answers
  k --request-timeout=60s api-resources --no-headers > kinds 2> /dev/null
  k --request-timeout=60s get customresourcedefinitions.v1.apiextensions.k8s.io \
    -o "jsonpath={range .items[*]}{.spec.group} {.spec.names.plural} $versions{'\\n'}{end}" > definitions 2> /dev/null
  LC_ALL=C awk -v role="$1" "$paths" definitions kinds "$2" | split -a 5 -l 100 - batch.
  for batch in batch.*; do
    [ -f "$batch" ] || continue
    # A server that cannot read Services or their addresses exits after a minute.
    ask_batch "$batch" || { restart "$1" && ask_batch "$batch"; } || return
    note_refusals "$1" "$batch"
    echo  # stops this script with SIGPIPE if the caller is gone
  done
}

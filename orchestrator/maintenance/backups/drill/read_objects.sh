# List all objects through a temporary API server, which makes it decrypt and decode each one. Report how many there
# are of each resource that standard input names in a line `kind NAME`. The arguments are those of `count_keys`.
# From serve_api.sh: `k` is kubectl for that server, the file `input` is standard input, and `kinds` is the output of
# `kubectl api-resources`. `STORED_AS` captures the group and the version in the error of a conversion webhook.
# Parameters: arguments...
# Runs after: maintenance/etcd/with_member.sh
# Runs after: maintenance/backups/drill/with_snapshot.sh
# Runs after: maintenance/backups/drill/with_etcd.sh
. ./maintenance/backups/drill/keys.sh
. ./maintenance/backups/drill/serve_api.sh
set -u
count_keys "$@"
serve_api
heading served; body < kinds
get_page() { k --request-timeout=300s get --raw "$1" > page 2> errors; }

# Extract the list's metadata, and set `next` to its continue token. The metadata is at the start of the page for
# built-in kinds, and at its end for custom resources.
read_metadata() {
  { LC_ALL=C sed -n '1s/^{"kind":"[^"]*","apiVersion":"[^"]*","metadata":{\([^{}]*\)}.*/\1/p' page
    tail -c 4096 page | LC_ALL=C sed -n '$s/.*"metadata":{\([^{}]*\)}}$/\1/p'; } | sed 1q > metadata
  next=$(sed -n 's/.*"continue":"\([^"]*\)".*/\1/p' metadata)
}

# Matches a list without items, in either layout.
empty='^{"kind":"[^"]*","apiVersion":"[^"]*","metadata":{[^{}]*},"items":\(\[\]\|null\)}$\|^{"apiVersion":"[^"]*","items":\[\],'
# `list_all PATH` reads every page, and sets `number` to the number of objects.
list_all() {
  number=0
  get_page "$1?limit=1" || return
  read_metadata
  more=$(sed -n 's/.*"remainingItemCount":\([0-9]*\).*/\1/p' metadata)
  grep -q "$empty" page || number=$((${more:-0} + 1))
  while [ -n "$next" ]; do get_page "$1?limit=500&continue=$next" || return; read_metadata; done
}

# If the request needed a conversion webhook, print GROUP/VERSION of the stored version, which needs none.
stored_version() { sed -n "s#.*$STORED_AS.*#\\1/\\2#p" errors | sed 1q; }

# Turn each line `NAME [SHORTNAMES] APIVERSION NAMESPACED KIND` into `NAME[.GROUP] API_PATH`.
awk '{ v = g = $(NF - 2); if (!sub("/.*", "", g)) g = ""
  print $1 (g == "" ? "" : "." g), (v ~ "/" ? "/apis/" : "/api/") v "/" $1 }' kinds > paths
while read -r name path; do
  grep -qxF -e "kind $name" input || continue
  if list_all "$path" || { fallback=$(stored_version); [ -n "$fallback" ] && list_all "/apis/$fallback/${name%%.*}"; }; then
    heading read "$name" "$number"
  else
    heading unread "$name"; tail -n 2 errors | body
  fi
done < paths
heading listed; clock | body

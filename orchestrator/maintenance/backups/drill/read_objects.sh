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
page() { k --request-timeout=300s get --raw "$1" > page 2> said; }
told() {
  { LC_ALL=C sed -n '1s/^{"kind":"[^"]*","apiVersion":"[^"]*","metadata":{\([^{}]*\)}.*/\1/p' page
    tail -c 4096 page | LC_ALL=C sed -n '$s/.*"metadata":{\([^{}]*\)}}$/\1/p'; } | sed 1q > metadata
  next=$(sed -n 's/.*"continue":"\([^"]*\)".*/\1/p' metadata)
}
empty='^{"kind":"[^"]*","apiVersion":"[^"]*","metadata":{[^{}]*},"items":\(\[\]\|null\)}$\|^{"apiVersion":"[^"]*","items":\[\],'
all_of() {
  number=0
  page "$1?limit=1" || return
  told
  more=$(sed -n 's/.*"remainingItemCount":\([0-9]*\).*/\1/p' metadata)
  grep -q "$empty" page || number=$((${more:-0} + 1))
  while [ -n "$next" ]; do page "$1?limit=500&continue=$next" || return; told; done
}
stored() { sed -n "s#.*$STORED_AS.*#\\1/\\2#p" said | sed 1q; }
awk '{ v = g = $(NF - 2); if (!sub("/.*", "", g)) g = ""
  print $1 (g == "" ? "" : "." g), (v ~ "/" ? "/apis/" : "/api/") v "/" $1 }' kinds > paths
while read -r name path; do
  grep -qxF -e "kind $name" input || continue
  if all_of "$path" || { as=$(stored); [ -n "$as" ] && all_of "/apis/$as/${name%%.*}"; }; then
    heading read "$name" "$number"
  else
    heading unread "$name"; tail -n 2 said | body
  fi
done < paths
heading listed; clock | body

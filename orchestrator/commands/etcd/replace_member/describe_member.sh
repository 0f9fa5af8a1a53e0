. ./maintenance/components/static_pod_state.sh
. ./commands/etcd/replace_member/join_files.sh
set -u
find_etcd_places "$1" "$2" "${3:-}" "${4:-}"
describe_static_pods
find_join_files
if ! static_among etcd; then
  [ ! -f "$join.members" ] || ask joins cat "$join.members"
fi
[ ! -d "$data" ] || heading there
for file in "$pods/etcd.yaml" "$aside/etcd.yaml"; do
  # shellcheck disable=SC2046  # mode and owner are two words
  if [ -f "$file" ]; then heading etcd "$file" $(stat -c '%a %U:%G' "$file"); body < "$file"; fi
done
for file in $(sed -n -E 's/^ *- .?--(peer-)?(cert-file|key-file|trusted-ca-file)=([^" ]*).*/\3/p' \
    "$pods/etcd.yaml" "$aside/etcd.yaml" 2> /dev/null) \
  $(sed -n -E 's/^ *- .?--etcd-(cafile|certfile|keyfile)=([^" ]*).*/\2/p' \
    "$pods/kube-apiserver.yaml" "$aside/kube-apiserver.yaml" 2> /dev/null); do
  [ -s "$file" ] || heading lacks "$file"
done
heading whole

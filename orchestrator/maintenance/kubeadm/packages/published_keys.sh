# Follows the `legacy.sh` of apt or dnf: prints the signing keys that the repositories of several minor versions publish.
# $1 their URL without the number of the minor, such as https://pkgs.k8s.io/core:/stable:/v1.
# $2 and $3 the first and the last number. Later ones are read as long as they exist, because the repositories of old
# versions publish an expired copy of the key. Source: kubernetes/release#3818.
. ./cluster/facts/frame.sh
. ./cluster/facts/temp_dir.sh
set -u
find_sources
make_temp_dir
number=$2 deadline=$(($(date +%s) + 40))
while [ "$number" -lt 100 ] && [ "$(date +%s)" -lt "$deadline" ]; do
  if download_key "$1$number" "$dir/$number" > "$dir/output" 2>&1; then
    heading published; dd if="$dir/$number" bs=64k count=1 2> /dev/null | base64 | body
  else
    heading failed; grep -m 1 -E '^(E|Error|curl):' "$dir/output" | body
    [ "$number" -lt "$3" ] || break
  fi
  number=$((number + 1))
done

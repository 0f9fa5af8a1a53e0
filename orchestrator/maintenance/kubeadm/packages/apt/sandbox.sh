# After `make_sandbox MINOR`, `sandboxed apt-get …` runs apt with the package lists of that minor, in the temporary
# directory `$dir`. It uses the host's keys and settings. `make_sandbox MINOR URL KEY` first calls `simulate_move`.
# `$known` has a line `@@source FILE …` for each file with a Kubernetes repository. `in_apt_sources MODE MINOR FILE…`
# finds the Kubernetes entries, and gives them that minor version, if any: `only` prints just those entries.
. ./cluster/facts/apt/sources.sh
. ./cluster/facts/temp_dir.sh
. ./maintenance/kubeadm/packages/apt/legacy.sh
# Print the name of a source file's copy in the sandbox.
part() { case $1 in */sources.list) echo main.list ;; *) echo "${1##*/}" ;; esac; }
make_sandbox() {
  find_apt_sources
  make_temp_dir
  simulate_move "${2:-}" "${3:-}"
  mkdir -p "$dir/lists/partial" "$dir/parts"
  : > "$dir/none.list"
  for file in $(echo "$known" | sed -n 's/^@@source \([^ ]*\).*/\1/p'); do
    in_apt_sources only "$1" "$file" > "$dir/parts/$(part "$file")"
  done
  trust=
}
# `with_key BASE64` makes `sandboxed` verify the repository with only this key, which the host gets later. "" is a no-op.
with_key() {
  [ -n "$1" ] || return 0
  mkdir "$dir/keys"; echo "$1" | base64 -d > "$dir/keys/new.gpg"
  chmod a+rX "$dir/keys" "$dir/keys/new.gpg"
  trust="-o Dir::Etc::trusted=$dir/keys/new.gpg -o Dir::Etc::trustedparts=$dir/keys"
  for file in "$dir"/parts/*; do
    # Point each `Signed-By:` field, which may span lines, and each `signed-by=` option to the new key.
    awk -v key="$dir/keys/new.gpg" '
      /^[^ \t#]/ { on = tolower($0) ~ /^signed-by:/; if (on) print "Signed-By: " key }
      !on || /^[ \t\r]*$/ { sub(/signed-by=[^] \t]*/, "signed-by=" key); print }' "$file" > "$dir/part" &&
      mv "$dir/part" "$file"
  done
}
sandboxed() {
  program=$1; shift
  "$program" -q -o Dir::Etc::sourcelist="$dir/none.list" -o Dir::Etc::sourceparts="$dir/parts" \
    -o Dir::State::lists="$dir/lists" -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= \
    -o APT::Sandbox::User=root -o Acquire::Retries=1 -o Acquire::http::Timeout=15 $trust "$@"
}

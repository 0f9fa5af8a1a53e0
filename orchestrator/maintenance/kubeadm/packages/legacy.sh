# The move from the legacy repository to one like pkgs.k8s.io. The `legacy.sh` of apt or dnf defines `in_sources`, which
# reads the source files; `new_entry URL KEY_FILE`; and `find_destination`, which sets `$destination` to the file that
# gets the new entry, and `$key_file`. `$files` lists all of the host's repository files.
# shellcheck disable=SC2154
without_legacy() ( how=legacy; [ ! -f "$1" ] || in_sources disabled "" "$1" )
# `after_move FILE URL KEY_FILE` prints a file as the move leaves it.
after_move() {
  without_legacy "$1" || return
  [ "$1" != "$destination" ] || new_entry "$2" "$3"
}
# The destination is last, so the new entry shows that the move is complete.
files_to_move() {
  for file in $files; do [ "$file" = "$destination" ] || echo "$file"; done
  echo "$destination"
}
# `simulate_move URL KEY` makes `$files` and `$known` describe the host after the move, with copies in `$dir`. KEY is
# in base64. An empty URL is a no-op.
simulate_move() {
  [ -n "$1" ] || return 0
  find_destination
  mkdir -m 700 "$dir/moved"  # the files may contain passwords
  echo "$2" | base64 -d > "$dir/${key_file##*/}"
  for file in $(files_to_move); do after_move "$file" "$1" "$dir/${key_file##*/}" >> "$dir/moved/${file##*/}"; done
  files=$(echo "$dir"/moved/*) how=layout
  known=$(in_sources told "" $files)
}

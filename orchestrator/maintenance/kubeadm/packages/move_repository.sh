# Follows the `legacy.sh` of apt or dnf: writes the key, comments out the legacy entries, and adds the new one.
# Each file is replaced atomically, and keeps its owner and mode. The old one stays as `.legacy.bak`, which apt and dnf
# ignore. `url` is the repository of a minor version, and `key` a public key in base64.
# Parameters: url key
# shellcheck disable=SC2154
set -u
umask 022
# `replace FILE COMMAND…` gives a file the output of a command, unless they differ only in the last newline.
replace() {
  path=$1; shift
  mkdir -p -- "${path%/*}" && real=$(readlink -f -- "$path") || return
  new=${real%/*}/.${real##*/}.new
  rm -f -- "$new"
  [ ! -f "$real" ] || cp -p -- "$real" "$new" || return
  "$@" > "$new" || return
  if [ -f "$real" ]; then
    if cmp -s -- "$real" "$new" || { cat -- "$real"; echo; } | cmp -s - "$new"; then rm -f -- "$new"; return; fi
    cp -p -- "$real" "$path.legacy.bak" || return
  fi
  sync -d -- "$new" && mv -f -- "$new" "$real"
}
decoded() { echo "$1" | base64 -d; }
find_sources
find_destination
replace "$key_file" decoded "$2" || exit
for source_file in $(files_to_move); do
  replace "$source_file" after_move "$source_file" "$1" "$key_file" || exit
done

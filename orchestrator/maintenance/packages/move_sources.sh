# `move_sources MINOR` changes the files of a `sources.sh` to the repository of that minor version. Each file is replaced
# atomically and keeps its owner and mode. The old one is kept next to it.
# shellcheck disable=SC2154 # `sources.sh` sets `files`
move_sources() {
  for file in $files; do
    old=$(in_sources told "" "$file" | sed -n '1s/^@@source [^ ]* *//p' | tr ' ' -)
    case $old in "" | "$1") continue ;; esac
    real=$(readlink -f -- "$file") || return
    new=${real%/*}/.${real##*/}.new
    cp -p -- "$real" "$file.v$old.bak" && cp -p -- "$real" "$new" && in_sources all "$1" "$file" > "$new" &&
      sync -d -- "$new" && mv -- "$new" "$real" || return
  done
}

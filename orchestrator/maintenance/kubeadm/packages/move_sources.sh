# `move_sources MINOR READER` changes the files of a `sources.sh` to the repository of that minor version. READER is
# `in_apt_sources` or `in_dnf_sources`. Each file is replaced atomically and keeps its owner and mode. The old one is
# kept next to it.
# `READER told "" FILE` prints `@@source FILE MINOR…`. `READER all MINOR FILE` prints the file, changed to MINOR.
# shellcheck disable=SC2154 # `sources.sh` sets `files`
move_sources() {
  for file in $files; do
    # The minor versions that the file refers to now, such as `1.36` or `1.35-1.36`.
    old=$("$2" told "" "$file" | sed -n '1s/^@@source [^ ]* *//p' | tr ' ' -)
    case $old in "" | "$1") continue ;; esac
    real=$(readlink -f -- "$file") || return
    new=${real%/*}/.${real##*/}.new
    cp -p -- "$real" "$file.v$old.bak" && cp -p -- "$real" "$new" && "$2" all "$1" "$file" > "$new" &&
      sync -d -- "$new" && mv -- "$new" "$real" || return
  done
}

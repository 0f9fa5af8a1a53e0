# The keys that apt verifies the Kubernetes repository with. `keys_in FILE` prints a keyring, or the keys within the
# stanzas of Kubernetes if it is a source file.
# Source: sources.list(5), Signed-By: files and fingerprints, separated by commas or spaces; in a stanza also a key.
# `$known` has a line `@@source FILE …` for each file with a Kubernetes repository. `in_apt_sources MODE MINOR FILE…`
# finds the Kubernetes entries, and gives them that minor version, if any: `only` prints just those entries.
. ./cluster/facts/apt/sources.sh
keys_in() {
  case $1 in
    *.sources) in_apt_sources only "" "$1" | sed -n '/BEGIN PGP PUBLIC KEY/,/END PGP PUBLIC KEY/p' ;;
    *) cat -- "$1" ;;
  esac
}
# `key_files` prints the files. Without Signed-By, these are all trusted keyrings that no package owns.
key_files() {
  source_files=$(echo "$known" | sed -n 's/^@@source \([^ ]*\).*/\1/p')
  [ -n "$source_files" ] || return 0
  # awk prints the values of `Signed-By:` fields, which may span lines, and of `signed-by=` options. The next stages keep
  # those that are existing files, and add the source files with embedded keys.
  in_apt_sources only "" $source_files | awk '
    /^#/ { next }
    /^[^ \t]/ { on = tolower($0) ~ /^signed-by:/; if (on) sub(/^[^:]*:/, "") }
    on { print; next }
    match($0, /signed-by=[^] \t]*/) { print substr($0, RSTART + 10, RLENGTH - 10) }' |
    tr -s ', \t\r' '\n' | while read -r file; do case $file in /*) [ ! -f "$file" ] || echo "$file" ;; esac; done |
    { cat; for file in $source_files; do case $file in *.sources) [ -z "$(keys_in "$file")" ] || echo "$file" ;; esac; done; } |
    sort -u | grep . && return
  for file in /etc/apt/trusted.gpg /etc/apt/trusted.gpg.d/*.gpg /etc/apt/trusted.gpg.d/*.asc; do
    [ ! -f "$file" ] || dpkg-query -S "$file" > /dev/null 2>&1 || echo "$file"
  done
}

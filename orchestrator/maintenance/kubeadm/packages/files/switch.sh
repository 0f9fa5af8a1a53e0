# `switch_program PATH VERSION` atomically replaces the binary at PATH with the one at `stored_binary_path PATH VERSION`.
# The old binary is kept in the same way; older ones are deleted. A process that runs the old file keeps running.
# A symbolic link at PATH is replaced, and its target stays.
# Source: rename(2); restorecon(8): a file keeps its SELinux label when it gets another name.
. ./cluster/facts/files/paths.sh
switch_program() (
  new=$(stored_binary_path "$1" "$2") old=$(version_of "$1")
  [ "$old" != "$2" ] || exit 0
  [ -f "$new" ] || { echo "${1##*/} $2 is not on this host: $new is missing" >&2; exit 1; }
  link_or_copy() { ln -f -- "$(readlink -f -- "$1")" "$2" 2> /dev/null || cp -fp -- "$1" "$2"; }
  if [ -n "$old" ]; then
    kept=$(stored_binary_path "$1" "$old")
    mkdir -p -m 755 -- "${kept%/*}" && rm -f -- "$kept.new" "$kept" && link_or_copy "$1" "$kept.new" && sync -d -- "$kept.new" &&
      mv -f -- "$kept.new" "$kept" || exit
    # A service may run as another user than root.
    chown --reference="$kept" -- "$new" && chmod --reference="$kept" -- "$new" || exit
  fi
  rm -f -- "$new.new" && link_or_copy "$new" "$new.new" && mv -f -- "$new.new" "$1" && sync -d -- "${1%/*}" || exit
  if command -v restorecon > /dev/null; then restorecon -- "$1"; fi
  for other in "${1%/*}"/.orchestrator/*/"${1##*/}"; do
    case $other in "$new" | "${kept:-}") ;; *) rm -f -- "$other"; rmdir -- "${other%/*}" 2> /dev/null ;; esac
  done
  exit 0
)

# `report_version BINARY ARGUMENT…` prints the first line of a binary's version, as the text of the current section.
# A Kubernetes binary takes 0.1 s of CPU time to start, and a run asks for the same versions dozens of times. So each
# result goes into a `remember` section (see `Query`), and comes back in `known_versions`, as a line `FILE_ID VERSION`.
# The ID changes whenever the file does. A small file may be a wrapper around another one, so it has no ID.
. ./cluster/facts/frame.sh
known_versions=''
report_version() (
  file_id=$(find -L "$(command -v "$1")" -maxdepth 0 -size +10M -printf '%D:%i:%s:%C@' 2> /dev/null)
  set -f; IFS='
' version=''
  for line in $known_versions; do case $line in "${file_id:-none} "*) version=${line#* }; break ;; esac; done
  unset IFS
  [ -n "$version" ] || version=$("$@" 2> /dev/null | sed 1q)
  [ -n "$version" ] || exit 0
  printf ' %s\n' "$version"
  [ -z "$file_id" ] || heading remember "$file_id" "$version"
)

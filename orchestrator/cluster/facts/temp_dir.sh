# `make_temp_dir` creates the directory `$dir`, and removes it on exit. Binaries can run there: `/var/tmp` may be mounted
# noexec, but `/var/lib` cannot be, because dpkg runs scripts there.
. ./at_exit.sh
make_temp_dir() {
  dir=
  at_exit '[ -z "$dir" ] || rm -rf -- "$dir"'
  for temp_parent in /var/tmp /var/lib; do
    dir=$(mktemp -d "$temp_parent/orchestrator.XXXXXX") || continue
    if { echo '#!/bin/sh' > "$dir/try" && chmod 755 "$dir" "$dir/try" && "$dir/try"; } 2> /dev/null; then break; fi
    rm -rf -- "$dir"; dir=
  done
  [ -n "$dir" ] ||
    { echo "cannot run binaries from /var/tmp or /var/lib: both are full or mounted noexec" >&2; exit 1; }
}

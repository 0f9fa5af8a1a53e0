# $@ paths. For each one that exists, print the entries of a directory, and the checksums of the small files in it.
. ./cluster/facts/frame.sh
set -u
for path; do
  [ -e "$path" ] || continue
  heading path "$path"
  find -H "$path" -maxdepth 3 -type f -size -1025k 2> /dev/null | head -n 200 | tr '\n' '\0' | xargs -0 -r sha256sum | body
  [ ! -d "$path" ] || { heading directory "$path"; find -H "$path" -mindepth 1 -maxdepth 1 | head -n 20 | body; }
done
heading end

# The replacement that is in progress, without its private keys.
. ./cluster/facts/frame.sh; . ./commands/certificates/places.sh
digest() { sha256sum < "$1" | cut -d ' ' -f 1; }
for file in "$stage"/*; do
  case $file in
    *.key) head staged-key "${file##*/}" "$(digest "$file")" ;;
    *.old | *.new | *.cross) head staged "${file##*/}"; body < "$file" ;;
    */began-*) head began "${file##*/began-}" "$(date -u -r "$file" +%FT%TZ)" ;;
  esac
done

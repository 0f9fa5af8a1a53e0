# `describe_stage` reports the replacement that is in progress, without its private keys.
# `stage`, from paths.sh, is its directory. It has the old, new and cross-signed CAs, and a file for each begun phase.
. ./cluster/facts/frame.sh
. ./commands/certificates/paths.sh
digest() { sha256sum < "$1" | cut -d ' ' -f 1; }
describe_stage() {
  for file in "$stage"/*; do
    case $file in
      *.key) heading staged-key "${file##*/}" "$(digest "$file")" ;;
      *.old | *.new | *.cross) heading staged "${file##*/}"; body < "$file" ;;
      */began-*) heading began "${file##*/began-}" "$(date -u -r "$file" +%FT%TZ)" ;;
    esac
  done
}

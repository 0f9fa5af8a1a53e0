# Replace a file atomically with the standard input. Exit codes: 73 the path is a directory; 74 the SHA-256 is wrong.
. ./at_exit.sh
path=$1 mode=$2 owner=$3 digest=$4
set -eu; umask 077
[ ! -d "$path" ] || exit 73
dir=$(dirname -- "$path")
new=$(mktemp -- "$dir/.$(basename -- "$path").XXXXXX")
at_exit 'rm -f -- "$new"'
exec 3> "$new"  # opened first, because the mode may not allow writing
[ -z "$owner" ] || chown -- "$owner" "$new"
chmod -- "$mode" "$new"
cat >&3
exec 3>&-
[ "$(sha256sum < "$new")" = "$digest  -" ] || exit 74
sync -d -- "$new"
mv -f -- "$new" "$path"
trap - EXIT
sync -d -- "$dir"

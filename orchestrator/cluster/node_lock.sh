# Read or change the run lock, whose first line is its version. Exit codes: 41 for a conflict, 44 if it does not exist.
# $1 read, create, replace or delete; $2 the version to replace; $3 the new record; $4 directory
set -u; umask 077
dir=${4:-/var/lib/orchestrator}; file=$dir/run-lock
mkdir -p -m 700 "$dir" || exit 1
exec 9> "$dir/.run-lock"; flock -w 3 9 || { echo "the lock file is busy" >&2; exit 75; }
stored_version=; [ ! -f "$file" ] || stored_version=$(sed -n 1p "$file")
case $1 in
  read) [ -z "$stored_version" ] || cat "$file"; exit 0 ;;
  create) [ -z "$stored_version" ] || exit 41 ;;
  *) [ -n "$stored_version" ] || exit 44; [ "$stored_version" = "$2" ] || exit 41 ;;
esac
if [ "$1" = delete ]; then rm -f -- "$file"; exit; fi
printf '%s\n' "$3" > "$file.new" && sync -d "$file.new" && mv -- "$file.new" "$file" \
  || { rm -f -- "$file.new"; exit 1; }

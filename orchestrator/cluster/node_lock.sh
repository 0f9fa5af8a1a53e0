# $1 read, create, replace or delete; $2 the version to replace; $3 the new record; $4 directory
set -u; umask 077
dir=${4:-/var/lib/orchestrator}; file=$dir/run-lock
mkdir -p -m 700 "$dir" || exit 1
exec 9> "$dir/.run-lock"; flock -w 3 9 || { echo "the lock file is busy" >&2; exit 75; }
there=; [ ! -f "$file" ] || there=$(sed -n 1p "$file")
case $1 in
  read) [ -z "$there" ] || cat "$file"; exit 0 ;;
  create) [ -z "$there" ] || exit 41 ;;
  *) [ -n "$there" ] || exit 44; [ "$there" = "$2" ] || exit 41 ;;
esac
if [ "$1" = delete ]; then rm -f -- "$file"; exit; fi
printf '%s\n' "$3" > "$file.new" && sync -d "$file.new" && mv -- "$file.new" "$file"

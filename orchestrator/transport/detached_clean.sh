# Remove a detached command's directory ($1), and its run's directory if that is empty. Exit with 76 if it still runs.
. ./transport/detached_alive.sh
dir=$1
if [ -e "$dir/started" ] && [ ! -e "$dir/rc" ] && alive "$dir"; then exit 76; fi
rm -rf -- "$dir"
rmdir -- "$(dirname -- "$dir")" 2> /dev/null || true

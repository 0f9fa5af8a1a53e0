. ./transport/detached_alive.sh
dir=$1 unit=$2
[ -e "$dir/started" ] && [ ! -e "$dir/rc" ] && alive "$dir" || exit 0
if systemctl is-active --quiet "$unit" 2> /dev/null; then systemctl stop "$unit"; exit; fi
# Parents come first, so that none lives to record the exit status of a child.
tree() { echo "$1"; for child in $(cat "/proc/$1/task/$1/children" 2> /dev/null); do tree "$child"; done; }
all=$(tree "$pid")
kill $all 2> /dev/null
i=0
while alive "$dir" && [ "$i" -lt 50 ]; do sleep 0.2; i=$((i + 1)); done
kill -9 $all 2> /dev/null
exit 0

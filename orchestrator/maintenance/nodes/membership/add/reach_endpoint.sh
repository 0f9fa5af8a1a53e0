# Print whether this host can connect to the API server, and its source address on that route.
# $1 the name or address of the API server; $2 its port
# Source: bash(1), "Redirections": /dev/tcp/HOST/PORT. A bare host may have no other program that connects.
. ./cluster/facts/frame.sh
set -u
if timeout 10 bash -c '< "/dev/tcp/$1/$2"' bash "$1" "$2" 2> /dev/null; then heading reached; fi
server=$(getent ahosts "$1" | awk 'NR == 1 { print $1 }')
ask address sh -c 'ip -o route get "$1" | sed -n "s/.* src \([^ ]*\).*/\1/p"' sh "$server"

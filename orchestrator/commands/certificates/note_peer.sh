# $1 `ADDRESS:PORT` of the API server that receives this one's new connections during the restart, or ""
. ./commands/certificates/places.sh
# Parameters: peer
[ ! -e "$pending" ] || echo "$1" > "$pending"

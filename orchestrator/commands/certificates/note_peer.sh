# $1 `ADDRESS:PORT` of the API server that receives this one's new connections during the restart, or ""
# Parameters: peer
. ./commands/certificates/places.sh
[ ! -e "$pending" ] || echo "$1" > "$pending"

# Send a large packet from this host to each address of a probe pod on another node.
# $1 its size in bytes; then the addresses. Each prints `@@packet ADDRESS` and its error, if it failed.
# Nothing listens in a probe pod, so its kernel refuses what arrives. Source: RFC 863: port 9 is for discarded data.
. ./cluster/facts/connections.sh
set -u
bytes=$1; shift
if command -v bash > /dev/null; then
  for address; do printf '@@packet %s\n %s\n' "$address" "$(large_packet_error "$address" 9 "$bytes")" & done
  wait
fi

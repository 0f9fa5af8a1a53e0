# `holds_address ADDRESS` is true if this host has it.
# `close_stale_connections ADDRESS` closes the connections on that address if the host has lost it.
# Their packets go nowhere, so the host's own clients would only notice after 45 s, and its API server would keep
# counting the others' watches. Source: client-go, `configureHTTP2`: a ping after 30 s of silence, and 15 s for it.
. ./cluster/facts/sockets.sh
holds_address() { ip -o address show | grep -q -F " $1/"; }
close_stale_connections() { holds_address "$1" || close_sockets "( src [$1] )"; }

# `impossible KIND TEXT` reports why the data cannot be checked, and exits.
. ./cluster/facts/frame.sh
impossible() { heading failed "$1"; printf '%s\n' "$2" | body; exit 0; }

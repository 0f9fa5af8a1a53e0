# $1 a keyring, or a source file with keys
. ./cluster/facts/frame.sh; . ./maintenance/packages/apt/keys.sh
if [ -f "$1" ]; then head key; keys_in "$1" | base64 | body; fi

# Print the keys in a file, in base64.
# $1 a keyring, or a source file with keys
. ./cluster/facts/frame.sh
. ./maintenance/kubeadm/packages/apt/keys.sh
set -u
find_apt_sources
if [ -f "$1" ]; then heading key; keys_in "$1" | base64 | body; fi

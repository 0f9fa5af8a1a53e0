# Like apt/prefetch.sh. The binaries are already on the host, so only pull the images that are still missing.
# Parameters: minor version images packages...
set -u
. ./cluster/facts/temp_dir.sh; . ./maintenance/packages/files/places.sh; . ./maintenance/packages/images.sh
[ "$3" = no ] || pull_images "$(kept_at "$(place_of kubeadm)" "$2")" "$2"

# Like apt/prefetch.sh. The binaries are already on the host, so only pull the images that are still missing.
# Parameters: minor version images packages...
. ./cluster/facts/temp_dir.sh
. ./cluster/facts/files/paths.sh
. ./maintenance/kubeadm/packages/images.sh
set -u
make_temp_dir
# `images` is `yes` or `no`. The new kubeadm, which is staged but not yet installed, lists them.
[ "$3" = no ] || pull_images "$(stored_binary_path "$(binary_path_of kubeadm)" "$2")" "$2"

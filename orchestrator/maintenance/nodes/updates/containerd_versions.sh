# Print the versions of containerd's package that the host's repositories offer.
# Parameters: package
. ./maintenance/nodes/updates/containerd_package.sh
set -u
make_temp_dir
refresh_lists
ask versions list_versions "$1"

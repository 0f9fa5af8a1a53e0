# $1 a version
# The installed kubeadm pulls the images of a newer version, too: their names follow from the cluster's configuration.
# Parameters: version
. ./maintenance/kubeadm/packages/images.sh
make_temp_dir
pull_images kubeadm "$1"

# $1 a version
# The installed kubeadm pulls the images of a newer version, too: their names follow from the cluster's configuration.
. ./maintenance/packages/images.sh
# Parameters: version
pull_images kubeadm "$1"

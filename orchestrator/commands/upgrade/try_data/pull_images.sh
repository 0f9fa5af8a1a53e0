# $1 a version
# The installed kubeadm also knows the API server's image of a newer version: its name follows from the cluster's
# configuration. The other images that it lists, such as etcd's, may be the wrong ones for that version.
# Parameters: version
. ./maintenance/kubeadm/packages/images.sh
make_temp_dir
pull_images kubeadm "$1" /kube-apiserver

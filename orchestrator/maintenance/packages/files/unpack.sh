# Like apt/unpack.sh. kubeadm comes on standard input.
set -- kubeadm "$@"
. ./maintenance/packages/files/receive.sh
unpack() { :; }
installable() { :; }

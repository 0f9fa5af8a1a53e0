# Like apt/unpack.sh. kubeadm comes on standard input.
set -- kubeadm "$@"
. ./programs/files/receive.sh
unpack() { :; }
installable() { :; }

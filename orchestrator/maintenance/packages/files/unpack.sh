# Like apt/unpack.sh. kubeadm comes on standard input.
. ./maintenance/packages/files/receive.sh
prepare_unpack() { receive_binary kubeadm; }
unpack() { :; }
installable() { :; }

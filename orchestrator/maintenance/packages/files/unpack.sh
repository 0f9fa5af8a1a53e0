# The functions with which preflight.sh gets the new kubeadm. It comes on standard input as a plain file, so there is
# no package to unpack or to check.
. ./maintenance/packages/files/receive.sh
prepare_unpack() { receive_binary kubeadm; }
unpack() { :; }
installable() { :; }

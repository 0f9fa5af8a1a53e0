# The functions with which preflight.sh gets the new kubeadm. It comes on standard input as a plain file, so there is
# no package to unpack or to check.
. ./cluster/facts/files/paths.sh
. ./maintenance/kubeadm/packages/files/receive.sh
prepare_unpack() { receive_binary kubeadm; }
unpack() { :; }
installable() { :; }
# Like that of apt/unpack.sh. The kubelet has been staged.
find_kubelet() { make_temp_dir; new=$(stored_binary_path "$(binary_path_of kubelet)" "$3"); }

"""The container runtime during an upgrade with kubeadm: the version of containerd, and its pause image."""

"""The usual method of an upgrade: kubeadm replaces the static pods, and packages replace the kubelet."""

"""What old clusters need on their way, besides kubeadm: dead kubelet flags, and a stale CRI socket."""

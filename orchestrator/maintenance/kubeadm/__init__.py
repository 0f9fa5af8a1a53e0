"""What kubeadm and the operator have put on a host: packages, components, manual edits and the API address."""

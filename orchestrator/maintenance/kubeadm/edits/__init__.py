"""Manual edits of what kubeadm writes: find them, and turn them into patches that kubeadm applies."""

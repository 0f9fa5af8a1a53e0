"""`etcd restore --onto`: rebuild lost control plane nodes from a recovery set."""

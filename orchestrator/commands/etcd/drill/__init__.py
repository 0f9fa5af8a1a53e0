"""`etcd drill` and `etcd extract`: a temporary server on a snapshot."""

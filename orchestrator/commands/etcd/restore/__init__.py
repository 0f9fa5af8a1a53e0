"""`etcd restore`."""

"""`etcd replace-member`."""

"""`etcd ls` and `etcd diff`."""

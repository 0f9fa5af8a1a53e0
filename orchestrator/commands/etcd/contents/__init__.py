"""`etcd diff`, and the output of `etcd verify --deep`."""

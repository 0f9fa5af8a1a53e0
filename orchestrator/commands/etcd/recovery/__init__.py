"""The command line of `etcd restore`, `etcd replace-member` and `etcd cleanup`."""

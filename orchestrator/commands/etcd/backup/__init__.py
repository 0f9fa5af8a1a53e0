"""`etcd backup`, `list`, `verify`, `pin` and `prune`."""

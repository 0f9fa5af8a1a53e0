"""Take backups of etcd, and test them."""

"""`etcd`: members, maintenance, backups and restores."""

"""etcd's members and hosts, and their quorum."""

"""The file format of etcd snapshots, and their contents."""

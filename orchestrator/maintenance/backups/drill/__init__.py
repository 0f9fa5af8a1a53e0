"""Test a snapshot in a temporary etcd and API server."""

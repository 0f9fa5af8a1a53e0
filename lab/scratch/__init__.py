"""Clusters from scratch: standalone binaries run as systemd services, as in Kubernetes the Hard Way."""

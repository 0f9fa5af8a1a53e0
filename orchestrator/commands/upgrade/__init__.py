"""`upgrade`: Kubernetes upgrades."""

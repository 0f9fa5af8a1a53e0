"""The key that signs the package repository: when the copies on hosts end, and their renewal."""

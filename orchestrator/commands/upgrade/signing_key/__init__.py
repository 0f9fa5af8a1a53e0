"""The package repository's signing key: when the copies on hosts expire, and their renewal."""

"""Add machines to a cluster, remove them, and replace them."""

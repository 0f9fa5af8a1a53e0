"""`cordon`."""

"""`uncordon`."""

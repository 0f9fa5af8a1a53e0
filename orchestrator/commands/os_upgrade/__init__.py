"""`os-upgrade`."""

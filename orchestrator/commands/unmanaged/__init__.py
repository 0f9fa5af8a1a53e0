"""`unmanaged`."""

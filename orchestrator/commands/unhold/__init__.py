"""`unhold`."""

"""`drain`."""

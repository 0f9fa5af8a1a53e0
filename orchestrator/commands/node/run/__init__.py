"""`node run`."""

"""`node remove`."""

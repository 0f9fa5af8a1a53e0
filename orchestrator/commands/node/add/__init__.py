"""`node add`."""

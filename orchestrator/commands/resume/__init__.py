"""`resume`."""

"""`resources export`."""

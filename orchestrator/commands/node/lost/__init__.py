"""`node lost` and `node found`."""

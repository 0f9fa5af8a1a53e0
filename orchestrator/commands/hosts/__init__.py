"""`hosts check` and `hosts trust`."""

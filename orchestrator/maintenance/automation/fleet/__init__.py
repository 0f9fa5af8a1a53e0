"""Several clusters: the fleet file, and commands that run for each cluster."""

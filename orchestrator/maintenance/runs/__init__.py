"""A run's life beyond its steps: holds, reports, undo, and whether a stored run is still valid."""

"""Check a run's outcome: one baseline for the whole cluster, and one comparison with it."""

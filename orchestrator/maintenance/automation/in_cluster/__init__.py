"""Runs that execute in a pod: for `schedule manifest`, and for rollouts with `--on`."""

"""Predict the impact of a drain, a reboot or the loss of a node on each workload."""

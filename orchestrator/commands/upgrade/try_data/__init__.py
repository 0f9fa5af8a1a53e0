"""The data check: before an upgrade, the new API server reads a copy of the cluster's data."""

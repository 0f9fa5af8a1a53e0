"""Compare two exports, or an export with the cluster: `resources diff`."""

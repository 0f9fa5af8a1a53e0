"""Whether the cluster works: gates around each node, probes, custom checks, and the final verification."""

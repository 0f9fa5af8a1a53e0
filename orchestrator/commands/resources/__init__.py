"""Resources of a cluster as files: `resources export`, `resources diff` and `resources restore`."""

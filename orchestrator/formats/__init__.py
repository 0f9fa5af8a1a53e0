"""Parse and decode what other programs and people write: JSON, YAML, addresses and compressed files."""

"""Read playbooks and run their steps."""

"""Moving first: a Deployment's new pod starts on another node before the old one is evicted, to avoid downtime."""

"""Check, before a run stops etcd, that its later steps and health checks can work."""

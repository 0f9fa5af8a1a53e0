"""`upgrade rollback`: return nodes to their previous version."""

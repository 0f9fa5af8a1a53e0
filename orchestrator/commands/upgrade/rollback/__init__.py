"""`upgrade rollback`: return a control plane node to its previous version."""

"""Reversible upgrades: `upgrade apply --trial`, `upgrade finish`, and the rollback of a trial."""

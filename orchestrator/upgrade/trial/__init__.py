"""Upgrades that can be taken back: `upgrade apply --trial`, `upgrade finish`, and the rollback of a trial."""

"""Evict or move the pods of a node."""

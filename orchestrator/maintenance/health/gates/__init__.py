"""Checks of a cluster's health before and after a node is changed."""

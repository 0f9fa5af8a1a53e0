"""Upgrade tooling for lab clusters: the manual procedure, a test application, and clients that monitor it."""

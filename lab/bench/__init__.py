"""Benchmarks against kubectl and the manual procedures."""

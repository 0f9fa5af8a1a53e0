"""Kubernetes maintenance without surprises."""

__version__ = "0.2.0"

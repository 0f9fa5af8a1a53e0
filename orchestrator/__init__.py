"""Kubernetes maintenance without surprises."""

__version__ = "0.3.0"

"""Kubernetes maintenance without surprises."""

__version__ = "0.4.0"

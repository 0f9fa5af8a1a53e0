"""Kubernetes objects as files: read, write and compare them."""

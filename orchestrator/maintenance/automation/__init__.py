"""Maintenance that runs unattended: playbooks, fleets, and runs in a pod."""

"""Upgrades of components that run as systemd services: hand-built clusters, and Kubespray's etcd."""

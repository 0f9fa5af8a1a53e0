"""Stop and start control plane components, as static pods or as systemd services."""

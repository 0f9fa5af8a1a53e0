"""Where a host's Kubernetes binaries come from: apt, dnf, or plain files."""

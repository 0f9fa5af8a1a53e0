"""Install Kubernetes on a host with apt, dnf or plain files."""

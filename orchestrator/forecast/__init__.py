"""What a drain, a reboot or the loss of a node does to each application, before it happens."""

"""`reboot`."""

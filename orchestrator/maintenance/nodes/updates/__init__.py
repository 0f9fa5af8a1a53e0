"""Operating system updates and reboots."""

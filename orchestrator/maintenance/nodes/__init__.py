"""Add, remove and replace nodes, and update their operating systems."""

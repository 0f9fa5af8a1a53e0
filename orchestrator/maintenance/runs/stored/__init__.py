"""What becomes of a run while it is stored: whether it is still valid, and whether its journal is still needed."""

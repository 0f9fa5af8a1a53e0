"""`node`: add and remove nodes, and handle lost ones."""

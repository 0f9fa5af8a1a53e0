"""`resources list`: the exports at destinations."""

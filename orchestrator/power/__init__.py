"""`cluster stop` and `cluster start`: the whole cluster off, and on again."""

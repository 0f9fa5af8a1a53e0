"""`cluster stop` and `cluster start`: shut down the whole cluster, and start it again."""

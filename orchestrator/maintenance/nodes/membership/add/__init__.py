"""`node add`: join fresh hosts to the cluster."""

"""`resources restore`: the objects of an export, back into a cluster."""

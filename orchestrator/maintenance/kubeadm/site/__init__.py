"""What the operator has added to a control plane node: static pods, and the files that the pods read."""

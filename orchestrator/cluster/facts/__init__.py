"""Facts about hosts: the scripts that collect them, and the parsers of their output. Pure."""

"""The checks that run before an upgrade touches the first node. Pure."""

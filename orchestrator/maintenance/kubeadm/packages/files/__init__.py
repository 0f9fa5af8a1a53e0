"""Unpackaged binaries: where they are found, how they are verified, and how they replace those on a host."""

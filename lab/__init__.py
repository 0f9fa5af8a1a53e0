"""The test lab: real clusters on one machine. It is not part of the distribution."""

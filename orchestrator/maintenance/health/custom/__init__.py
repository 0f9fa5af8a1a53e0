"""The user's own health checks, and the built-in ones for storage."""

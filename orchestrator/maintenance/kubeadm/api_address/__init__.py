"""The virtual IP of the API: who holds it, and how it moves away before an API server stops."""

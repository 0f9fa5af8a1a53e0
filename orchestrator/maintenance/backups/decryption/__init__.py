"""Check that an API server can decrypt the data that it is about to start on."""

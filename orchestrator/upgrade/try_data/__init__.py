"""The API server of the next version reads a copy of the data, before an upgrade."""

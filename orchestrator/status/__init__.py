"""The read-only commands `status`, `unmanaged` and `doctor`."""

"""A full disk without root: writes fail with EFBIG, much as they would with ENOSPC."""

import resource
import signal
from contextlib import contextmanager


@contextmanager
def small_disk(size_bytes):
    """Files of this process, and of those that it starts, cannot grow beyond a size meanwhile."""
    handler = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, handler)

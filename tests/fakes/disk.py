"""The faults of a disk: it fills up, and it changes data."""

import resource
import signal
from contextlib import contextmanager


@contextmanager
def small_disk(size_bytes):
    """Limit the files of this process and its children, without root. Writes fail with EFBIG instead of ENOSPC."""
    handler = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, handler)


def with_flipped_bit(content, at):
    """Setting a byte to a fixed value would change nothing if it has that value already."""
    changed = bytearray(content)
    changed[at] ^= 1
    return bytes(changed)


def flip_a_bit(file, at=None):
    """Damage a file, by default in the middle."""
    content = file.read_bytes()
    file.write_bytes(with_flipped_bit(content, len(content) // 2 if at is None else at))

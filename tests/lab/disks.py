"""Shell scripts that let a directory run out of space."""

import shlex

#: The nodes share this machine's disk, so a directory can only fill up if it has a file system of its own.
_MOUNT = "mount -t tmpfs -o size=512m,mode=700 small"


def move_to_a_small_disk(directory):
    path = shlex.quote(str(directory))
    return f"""
        mkdir -p {path}; mv {path} {path}.large; mkdir {path}
        {_MOUNT} {path}
        cp -a {path}.large/. {path}; rm -r {path}.large
    """


def fill(directory):
    path = shlex.quote(str(directory))
    return f"mountpoint -q {path}; ! cat /dev/zero > {path}/filler"


def mount_full(*directories):
    """Mount file systems that have room for empty files and directories, but not for their contents."""
    paths = map(shlex.quote, directories)
    return "\n".join(f"mount -t tmpfs -o size=4k full {path}; echo > {path}/filler" for path in paths)


def move_back(directory):
    path = shlex.quote(str(directory))
    return f"rm -f {path}/filler; cp -a {path} {path}.large; umount --lazy {path}; mv -T {path}.large {path}"

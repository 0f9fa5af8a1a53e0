"""A host's processes, as `pidof` reports them or as a directory that imitates proc(5)."""

from tests.fakes import scripts

#: Replaces processes.sh: every process that the host's `pidof` reports belongs to the cluster.
_TOLD = 'pids_of() { pidof "$1"; }\nruns() { pidof "$1" > /dev/null; }\nservices() { :; }\n'
UUID = "3f2504e0-4f89-11d3-9a0c-0305e82c3301"
HASH = "0123456789abcdef0123456789abcdef"


def told_by_pidof(script):
    """The script on a host whose fake `pidof` knows the running processes."""
    return script.replace(scripts.whole("cluster/facts/processes.sh"), _TOLD)


class ProcessTable:
    """A directory that replaces `/proc`. Its process IDs are outside the valid range."""

    def __init__(self, directory):
        self.directory = directory
        self.directory.mkdir()
        self.last = 4_194_400

    def start(self, program, *argv, cgroup="0::/system.slice/etcd.service", environ=(), suffix=""):
        """Return its process ID."""
        self.last += 1
        place = self.directory / str(self.last)
        place.mkdir()
        (place / "exe").symlink_to(f"/usr/local/bin/{program}{suffix}")
        (place / "root").symlink_to("/")
        (place / "cgroup").write_text(f"{cgroup}\n")
        (place / "cmdline").write_text("".join(f"{word}\0" for word in (program, *argv)))
        (place / "environ").write_text("".join(f"{name}={value}\0" for name, value in dict(environ).items()))
        return self.last

    def within(self, script):
        """The script, with this directory as `/proc`."""
        return script.replace("/proc/", f"{self.directory}/")

"""A host for upgrade scripts, with fake binaries that only record their arguments. The lab tests the real ones."""

import os
import subprocess

from orchestrator.transport.commands import with_timeout
from tests.fakes.processes import told_by_pidof

# What apt-get would have to fetch.
NOT_FETCHED = """case "$*" in *" --print-uris "*) echo "'http://a/kubelet.deb' kubelet.deb 9"; exit ;; esac
"""
# How a fake simulates a timeout: timeout(1) leads the process group, and treats this signal as coming from its
# own timer.
TOO_LONG = "kill -ALRM $(cut -d ' ' -f 5 /proc/$$/stat); sleep 20"


class ScriptHost:
    """A directory of fake binaries, which a script finds before the system's.

    Attributes:
        fails: Command, with its first arguments -> its exit code.
    """

    def __init__(self, directory):
        self.directory = directory
        self.log = directory / "log"
        self.log.touch()
        self.bin = directory / "bin"
        self.bin.mkdir()
        for name in ("apt-get", "apt-mark", "dpkg", "systemctl", "kubeadm", "dpkg-deb", "ctr", "apt-cache"):
            self.program(name)

        self.program("apt-get", NOT_FETCHED)

    def program(self, name, then=""):
        path = self.bin / name
        path.write_text(f'#!/bin/sh\necho "{name} $*" >> {self.log}\n{then}\n')
        path.chmod(0o755)

    def run(self, script, *words, timeout_s=30.0):
        argv = with_timeout(["sh", "-c", told_by_pidof(script), "sh", *words], timeout_s=timeout_s)
        path = f"{self.bin}:{os.environ['PATH']}"
        return subprocess.run(argv, env={**os.environ, "PATH": path}, capture_output=True, check=False).returncode

    def did(self, *programs):
        """Return the recorded calls in order, without their options."""
        lines = [line.split() for line in self.log.read_text().splitlines()]
        found = [[word for word in line if not word.startswith("-") and "::" not in word] for line in lines]
        return [" ".join(line) for line in found if not programs or line[0] in programs]

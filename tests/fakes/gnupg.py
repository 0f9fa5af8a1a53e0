"""Keys and signed repositories, created with this machine's gpg at dates in the past."""

import subprocess
import tempfile
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

from lab import host

#: Keys are made in January 2020, and changed or used a day later each time.
_DAY = 86400
_BEGIN = 1577880000


class Gpg:
    """A gpg home directory. Keys are identified by name."""

    def __init__(self, home):
        self._home, self._now = home, _BEGIN

    def __call__(self, *words, stdin=b""):
        self._now += _DAY
        options = ["--homedir", self._home, "--batch", "--yes", "--quiet", f"--faked-system-time={self._now}!"]
        argv = ["gpg", *options, "--pinentry-mode=loopback", "--passphrase=", *words]
        return subprocess.run(argv, input=stdin, capture_output=True, check=True).stdout

    def make(self, name, algorithm="ed25519", expires="2021-06-01"):
        """Make a key, and return it."""
        self("--quick-generate-key", name, algorithm, "sign", expires)
        return self.export(name)

    def fingerprint(self, name):
        lines = self("--with-colons", "--list-keys", f"={name}").decode().splitlines()
        return next(line.split(":")[9] for line in lines if line.startswith("fpr"))

    def export(self, *names, armored=False):
        return self(*["--armor"] * armored, "--export", *(f"={name}" for name in names))

    def extend(self, name, expires):
        self("--quick-set-expire", self.fingerprint(name), expires)

    def certify(self, name, by):
        self("--local-user", f"={by}", "--quick-sign-key", self.fingerprint(name))

    def sign(self, directory, by):
        """Sign the `Release` of a repository, and publish the key next to it."""
        signed = self("--local-user", f"={by}", "--clearsign", stdin=(directory / "Release").read_bytes())
        (directory / "InRelease").write_bytes(signed)
        (directory / "Release.key").write_bytes(self.export(by, armored=True))

    def expires(self, keyring):
        """Fingerprint -> the year in which it expires, according to gpg."""
        lines = [line.split(":") for line in self("--with-colons", "--show-keys", stdin=keyring).decode().splitlines()]
        return {
            following[9]: 1970 + int(line[6]) * 4 // (1461 * _DAY)
            for line, following in pairwise(lines)
            if line[0] == "pub"
        }


@contextmanager
def running():
    """A gpg with a short home directory path, so that its agent's socket path fits."""
    host.ensure_tools({"gpg": "gnupg"})
    with tempfile.TemporaryDirectory(prefix="gpg-") as home:
        try:
            yield Gpg(home)
        finally:
            subprocess.run(["gpgconf", "--homedir", Path(home), "--kill", "gpg-agent"], check=True)

"""An upgrade of a real node whose copy of the repository's key has expired, and that has no gpg."""

import base64
import os
import pty
import subprocess
import threading
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from lab import debs, network
from lab.state import Shape
from tests.api.command import PROGRAM
from tests.fakes import gnupg
from tests.lab.upgrading import APPLY, LIST, NEW, OLD, RETRY_TIMEOUT_S, as_wanted, events_in, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]

KEYRING = f"/etc/apt/keyrings/{debs.KEYRING}"


@contextmanager
def mirror(top):
    """The lab's repositories at another address. Yields it with their directories, which are not signed yet."""
    places = [top / f"core:/stable:/v{debs.minor(version)}/deb" for version in (OLD, NEW)]
    for version, place in zip((OLD, NEW), places, strict=True):
        place.mkdir(parents=True)
        for name in ("amd64", "Packages", "Packages.gz", "Release"):
            (place / name).symlink_to(debs.repository(debs.minor(version), [version]) / name)
    with ThreadingHTTPServer((network.GATEWAY, 0), partial(SimpleHTTPRequestHandler, directory=top)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"{network.GATEWAY}:{server.server_port}", places
        server.shutdown()


def on_a_terminal(command, typed, *words):
    """The exit code, and what the terminal shows."""
    ours, theirs = pty.openpty()
    os.write(ours, typed)
    done = subprocess.run(
        [PROGRAM, *words], env=command.environ, stdin=theirs, stderr=theirs, stdout=subprocess.PIPE, check=False,
        timeout=RETRY_TIMEOUT_S,
    )  # fmt: skip
    shown = os.read(ours, 65536).decode()
    os.close(ours)
    os.close(theirs)
    return done.returncode, shown


def test_unknown_key_needs_confirmation_and_a_renewed_known_key_does_not(tmp_path):
    with (
        own_cluster("signing-key", tmp_path, shape=Shape(1, 0)) as site,
        gnupg.running() as gpg,
        mirror(tmp_path / "mirror") as (address, places),
    ):
        ended = base64.b64encode(gpg.make("known", "rsa2048")).decode()
        gpg.make("stranger", expires="2090-06-01")
        site.access.ssh(
            site.plane,
            f"echo {ended} | base64 -d > {KEYRING}; sed -i 's#//[^/]*/#//{address}/#' {LIST}; rm /usr/bin/gpg",
        )
        for place in places:
            gpg.sign(place, "stranger")
        refused = site.command(*APPLY, code=20, timeout_s=RETRY_TIMEOUT_S)
        code, shown = on_a_terminal(site.command, b"n\n", "upgrade", "apply", "--yes", "--ssh")
        gpg.sign(places[0], "known")  # the older minor keeps the copy that has expired
        gpg.extend("known", "2090-06-01")
        gpg.sign(places[1], "known")

        plan = site.command("upgrade", "plan", "--ssh", "-v", timeout_s=RETRY_TIMEOUT_S)
        planned = site.access.ssh(site.plane, f"base64 -w 0 {KEYRING}")
        done = site.command(*APPLY, timeout_s=RETRY_TIMEOUT_S)

        assert f"--trust-key {gpg.fingerprint('stranger')}" in refused.stderr
        assert (code, "[y/N]" in shown, gpg.fingerprint("known") in shown) == (20, True, True)
        assert "expired on 2021-06-01" in " ".join(plan.stdout.split())
        assert planned == ended
        assert "packages.key" in [event.get("action") for event in events_in(done.stderr)]
        assert "DataTried" in done.stderr
        assert site.host(site.plane) == as_wanted()
        assert site.access.ssh(site.plane, f"stat -c '%a %U' {KEYRING}").strip() == "644 root"

"""What goes wrong with apt and dpkg on a host."""

import threading
import urllib.request
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

from lab import aptsite, network

ARCHIVES = "/var/cache/apt/archives"
FRONTEND = "/var/lib/dpkg/lock-frontend"
FILL = f"mount -t tmpfs -o size=1m,mode=755 full {ARCHIVES}"

#: The next installation pauses between unpacking and configuring, until /run/paused is deleted or the host reboots.
PAUSE_DPKG = """
cat > /usr/local/sbin/pause-dpkg <<'SCRIPT'
#!/bin/sh
[ "$DPKG_HOOK_ACTION" = unpack ] && [ -e /run/pause ] || exit 0
mv /run/pause /run/paused
while [ -e /run/paused ]; do sleep 0.2; done
SCRIPT
chmod 755 /usr/local/sbin/pause-dpkg
echo post-invoke=/usr/local/sbin/pause-dpkg > /etc/dpkg/dpkg.cfg.d/pause
touch /run/pause
"""
DPKG_IS_PAUSED = "ls /run/paused 2>&- || true"
# Holds dpkg's lock, as apt does, until it is asked to release it.
HOLDER = f"""
cat > /run/holder.py <<'PROGRAM'
import fcntl, os, time
lock = open({FRONTEND!r}, "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
open("/run/holds", "w").write(str(os.getpid()))
while not os.path.exists("/run/let-go"):
    time.sleep(0.1)
PROGRAM
rm -f /run/holds /run/let-go
systemd-run -q --collect --unit=lab-holder python3 /run/holder.py
while [ ! -s /run/holds ]; do sleep 0.1; done
cat /run/holds
"""


@contextmanager
def stale_mirror(directory):
    """The address of a mirror of the old minor version that also claims to be the new one."""
    there = directory / "old"
    there.mkdir()
    for name in ("InRelease", "Packages.gz"):
        with urllib.request.urlopen(aptsite.url("1.33") + name) as answer:
            (there / name).write_bytes(answer.read())
    for minor in ("1.33", "1.34"):
        place = directory / f"core:/stable:/v{minor}"
        place.mkdir(parents=True)
        (place / "deb").symlink_to(there)
    with ThreadingHTTPServer((network.GATEWAY, 0), partial(SimpleHTTPRequestHandler, directory=directory)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"{network.GATEWAY}:{server.server_port}"
        server.shutdown()

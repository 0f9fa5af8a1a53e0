"""sshd closes a command's input if the connection breaks, and the command keeps running. It must change nothing."""

import base64
import re
from pathlib import Path

import pytest

import orchestrator
from orchestrator.errors import HostError
from orchestrator.shell import invocation
from tests.fakes import scripts
from tests.fakes.hosts import machine
from tests.fakes.shellhost import ShellHost

LONG_S = 60.0
PKI = "/etc/kubernetes/pki"
NEW = base64.b64encode(b"new").decode()
KEY_LINE = f"600 {PKI}/peer.key {NEW}\n".encode()
FILES = KEY_LINE + f"644 {PKI}/peer.crt {NEW}\n".encode()
INSTALL = invocation(scripts.whole("commands/certificates/install_files.sh"), plan="plan")


class BreakingTransport:
    """Delivers only the first bytes of the input."""

    user = "root"

    def __init__(self, host, size_bytes):
        self._transport, self._size_bytes = host.machine().transport, size_bytes

    def execute(self, argv, *, stdin, **how):
        return self._transport.execute(argv, stdin=iter([b"".join(stdin)[: self._size_bytes]]), **how)


@pytest.fixture
def host(tmp_path):
    host = ShellHost(tmp_path / "host")
    for name in ("peer.key", "peer.crt"):
        host.write(f"{PKI}/{name}", "old")
    return host


@pytest.mark.parametrize("size_bytes", [0, len(KEY_LINE), len(FILES) - 3, len(FILES) - 1])
def test_truncated_input_installs_no_file(host, size_bytes):
    before = host.tree()

    done = machine(BreakingTransport(host, size_bytes)).run(INSTALL, stdin=FILES, timeout_s=LONG_S)

    assert (done.rc, host.tree()) == (74, before)


def test_complete_input_installs_every_file(host):
    done = host.machine().run(INSTALL, stdin=FILES, timeout_s=LONG_S)

    assert (done.rc, host.read(f"{PKI}/peer.key"), host.read(f"{PKI}/peer.crt")) == (0, "new", "new")


@pytest.mark.parametrize(("missing_bytes", "started"), [(0, True), (1, False)])
def test_command_only_starts_with_all_of_a_large_file_and_leaves_no_copy(host, tmp_path, missing_bytes, started):
    content = bytes(9 << 20)
    (tmp_path / "image.tar").write_bytes(content)
    before = host.tree()

    reached = machine(BreakingTransport(host, len(content) - missing_bytes))
    done = reached.run(["wc", "-c"], stdin=tmp_path / "image.tar", timeout_s=LONG_S)

    assert done.text == (str(len(content)) if started else "")
    assert host.tree() == before


def test_small_input_is_kept_in_memory_because_it_may_be_a_key(host):
    done = host.machine().run(["readlink", "/proc/self/fd/0"], stdin=b"key", timeout_s=LONG_S)

    assert re.search(r"/dev/shm/\S+ \(deleted\)$", done.text)


def test_truncated_input_replaces_no_file(host):
    with pytest.raises(HostError):
        machine(BreakingTransport(host, 2)).write(f"{PKI}/peer.key", b"new", mode=0o600, owner="", timeout_s=LONG_S)

    assert host.read(f"{PKI}/peer.key") == "old"


def test_missing_input_file_is_a_host_error(host, tmp_path):
    with pytest.raises(HostError, match="gone"):
        host.machine().run(["cat"], stdin=tmp_path / "gone", timeout_s=LONG_S)


def test_only_commands_that_verify_a_checksum_get_their_input_as_it_arrives():
    root = Path(orchestrator.__file__).parent

    found = {str(path.relative_to(root)) for path in root.rglob("*.py") if "checksummed=True" in path.read_text()}

    assert found == {"transport/machine.py", "transport/detached.py", "maintenance/backups/store/destinations/host.py"}

"""Tools of the lab that the machine lacks."""

import os
import threading

import pytest

from lab import forbidden, host, state
from lab.errors import LabError

APT = """#!/bin/sh
mkdir "$0.busy" 2> /dev/null || { echo "Could not get lock"; exit 100; }
printf '#!/bin/sh\\n' > "${0%/*}/tool" && chmod 755 "${0%/*}/tool"
echo installed >> "$0.log"
rmdir "$0.busy"
"""


@pytest.fixture
def programs(tmp_path, monkeypatch):
    """A PATH of its own, with an apt-get that refuses to run twice at once, as the real one does."""
    monkeypatch.delenv(forbidden.VARIABLE)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "apt-get").write_text(APT)
    (tmp_path / "bin" / "apt-get").chmod(0o755)
    return tmp_path / "bin"


def test_what_is_missing_is_installed(programs):
    host.ensure_tools({"tool": "tools"})

    assert (programs / "tool").exists()


def test_a_test_without_the_root_marker_cannot_ask_for_a_package_even_if_it_is_installed():
    with pytest.raises(LabError, match="forbids apt"):
        host.ensure_tools({"sh": "dash"})


def test_concurrent_requests_for_a_missing_tool_install_it_once(programs, capsys):
    other = threading.Thread(target=host.ensure_tools, args=({"tool": "tools"},))
    with state.lock("packages"):
        other.start()
        while other.is_alive() and "waiting for it" not in capsys.readouterr().err:
            other.join(0.01)
        (programs / "tool").write_text("#!/bin/sh\n")
        (programs / "tool").chmod(0o755)
    other.join()

    assert not (programs / "apt-get.log").exists()

"""The script that replaces a file on a host."""

import hashlib

import pytest

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost


@pytest.mark.parametrize(("received", "code", "text"), [("complete", 0, "complete"), ("compl", 74, "old")])
def test_file_is_replaced_only_if_its_new_contents_arrived_intact(tmp_path, received, code, text):
    host = ShellHost(tmp_path, "sync")
    file = host.write("/etc/example/settings", "old")
    digest = hashlib.sha256(b"complete").hexdigest()

    done = host.run(scripts.whole("transport/write_file.sh"), "/etc/example/settings", 600, "", digest, stdin=received)

    assert (done.returncode, file.read_text(), list(file.parent.iterdir())) == (code, text, [file])

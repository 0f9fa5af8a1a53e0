"""The contract in `tests/contract/hosts.py`, on this machine. `tests/hosts` covers SSH, and `tests/lab` nodes."""

import shutil

import pytest

from tests.fakes.hosts import local

pytest.register_assert_rewrite("tests.contract.hosts")
from tests.contract.hosts import *  # noqa: E402, F403


@pytest.fixture
def host():
    return local()


def test_a_machine_without_timeout_runs_hooks_as_well(tmp_path, monkeypatch):
    for tool in ("sh", "env"):
        (tmp_path / tool).symlink_to(shutil.which(tool))
    monkeypatch.setenv("PATH", str(tmp_path))

    done = local().run(["sh", "-c", 'echo "$LC_ALL $1"; exit 3', "sh", "a  b"], timeout_s=30.0)

    assert (done.rc, done.text) == (3, "C.UTF-8 a  b")


@pytest.fixture
def there(tmp_path):
    directory = tmp_path / "there"
    directory.mkdir()
    return str(directory)

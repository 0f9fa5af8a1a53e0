"""Writes of this machine's files."""

import os
import stat

import pytest

from orchestrator.commands.etcd.backup.metrics import Metrics, update
from orchestrator.errors import StoreError
from orchestrator.local.paths import exists, is_dir, is_file, replace_file


@pytest.fixture
def pipe(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    return tmp_path / "pipe"


def test_a_device_or_a_pipe_is_never_replaced_by_a_file(pipe):
    with pytest.raises(OSError, match="it is not a regular file"):
        replace_file(pipe, b"text")

    assert stat.S_ISFIFO(pipe.stat().st_mode)
    assert list(pipe.parent.iterdir()) == [pipe]


def test_metrics_of_backups_replace_no_device_either(tmp_path):
    # `update` reads the old text first, and a pipe would make it wait: a device is at its end at once.
    link = tmp_path / "null"
    link.symlink_to(os.devnull)

    with pytest.raises(StoreError, match="it is not a regular file"):
        update(link, Metrics(cluster="a", attempt_at=1.0))

    assert link.is_symlink()
    assert list(tmp_path.iterdir()) == [link]


@pytest.mark.parametrize("check", [exists, is_file, is_dir])
def test_inaccessible_path_is_an_error_and_a_missing_one_is_not(check, pipe, tmp_path):
    (tmp_path / "loop").symlink_to("loop")

    assert not any(map(check, [tmp_path / "missing", pipe / "below", tmp_path / "loop", tmp_path / "\0"]))
    with pytest.raises(OSError, match="too long"):
        check(tmp_path / ("x" * 300))  # unlike a file mode, this also stops root

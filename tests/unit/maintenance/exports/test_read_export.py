"""Read the files of an export."""

import errno
import os

import pytest

from orchestrator.errors import BadUsage
from orchestrator.maintenance.exports.read_export import read_export


def test_directory_that_cannot_be_listed_is_an_error(tmp_path, monkeypatch):
    private = tmp_path / "shop"
    private.mkdir()
    scandir = os.scandir

    def deny_private(path):  # chmod would not stop root
        if path == str(private):
            raise PermissionError(errno.EACCES, "Permission denied", path)
        return scandir(path)

    monkeypatch.setattr(os, "scandir", deny_private)

    with pytest.raises(BadUsage, match="shop: Permission denied"):
        list(read_export(tmp_path).objects())

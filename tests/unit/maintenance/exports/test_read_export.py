"""Read the files of an export."""

import os
from pathlib import Path

import pytest

from orchestrator.errors import BadUsage
from orchestrator.maintenance.exports.read_export import read_export


def test_directory_that_cannot_be_listed_is_an_error(tmp_path, monkeypatch):
    """Permissions would not stop root, but a path that is too long stops everybody."""
    name = "d" * 250
    monkeypatch.chdir(tmp_path)
    for _ in range(os.pathconf(tmp_path, "PC_PATH_MAX") // len(name) + 1):
        Path(name).mkdir()
        monkeypatch.chdir(name)
    monkeypatch.chdir(tmp_path)

    with pytest.raises(BadUsage, match="File name too long"):
        list(read_export(tmp_path).objects())


def test_single_encrypted_file_is_decrypted_or_refused(tmp_path):
    file = tmp_path / "db.yaml.age"
    file.write_bytes(b"ciphertext")
    export = read_export(file)

    [secret] = export.objects(decrypt=lambda _: b"{apiVersion: v1, kind: Secret, metadata: {name: db}}")

    assert secret.manifest["metadata"] == {"name": "db"}
    with pytest.raises(BadUsage, match="is encrypted"):
        list(export.objects())

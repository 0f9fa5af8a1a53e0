"""Read the files of an export."""

import os
import tarfile
from pathlib import Path

import pytest

from orchestrator.errors import BadUsage
from orchestrator.formats.compression import import_zstd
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


def test_index_is_found_in_an_archive_of_the_current_directory(tmp_path):
    directory = tmp_path / "export"
    directory.mkdir()
    (directory / "orchestrator.yaml").write_text("{format: 1, complete: false}")
    archive = tmp_path / "export.tar.zst"
    with import_zstd().ZstdFile(archive, "wb") as file, tarfile.open(fileobj=file, mode="w|") as tar:
        tar.add(directory, ".")

    assert read_export(archive).index == {"format": 1, "complete": False}


def test_lost_and_found_is_skipped(tmp_path):
    """An export may be at the top of a disk, where only root can list this directory."""
    (tmp_path / "lost+found").mkdir()
    (tmp_path / "lost+found" / "a.yaml").touch()

    assert list(read_export(tmp_path).files()) == []

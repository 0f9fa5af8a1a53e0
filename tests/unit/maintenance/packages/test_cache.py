"""The local cache of downloaded files."""

import shutil
from pathlib import Path

from orchestrator.maintenance.packages.files.cache import cached


def test_entry_that_another_process_stores_at_the_last_moment_is_used(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    rename = Path.rename

    def lose_the_race(source, target):
        shutil.copytree(source, target)
        return rename(source, target)

    monkeypatch.setattr(Path, "rename", lose_the_race)

    entry = cached("sha256:abc", lambda directory: (directory / "kubelet").write_text("binary"))

    assert (entry / "kubelet").read_text() == "binary"

"""Temporary directories for decrypted snapshots."""

from orchestrator.maintenance.backups import repository


def test_directory_that_vanishes_during_cleanup_is_skipped(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    staging = repository.default_directory() / repository.STAGING
    staging.mkdir(parents=True)
    (staging / "open-gone").symlink_to("missing")  # it is listed, but cannot be opened

    with repository.temp_directory() as directory:
        assert directory.is_dir()

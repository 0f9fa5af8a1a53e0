"""Detect a directory on a share from /etc/fstab that is not mounted."""

from orchestrator.maintenance.backups.store.destinations.mounts import missing_mount


def test_mounted_share_is_not_accessed_because_it_may_hang(tmp_path):
    away = tmp_path / "away"
    away.symlink_to(away)  # accessing this path fails, like a share whose server is down
    fstab, mounted = tmp_path / "fstab", tmp_path / "mountinfo"
    fstab.write_text(f"nas:/away {away} nfs\nnas:/backups {tmp_path}/backups nfs\n")
    mounted.write_text(f"36 35 0:40 / {away} rw - nfs nas:/away rw\n")

    assert missing_mount(tmp_path / "backups" / "etcd", fstab, mounted) == f"{tmp_path}/backups"

"""The local cache of downloaded files."""

from orchestrator.maintenance.kubeadm.packages.files.cache import cached


def test_entry_that_another_process_stores_at_the_last_moment_is_used(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))

    def lose_the_race(directory):
        (directory / "kubelet").write_text("too late")
        cached("sha256:abc", lambda other: (other / "kubelet").write_text("binary"))

    entry = cached("sha256:abc", lose_the_race)

    assert (entry / "kubelet").read_text() == "binary"

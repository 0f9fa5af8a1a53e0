"""Prebuilt binaries from conda-forge."""

import pytest

from lab import programs
from lab.errors import LabError


@pytest.fixture
def offline(monkeypatch, tmp_path):
    """A machine without a network, and with nothing in its cache."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:9")


def test_without_a_network_one_line_says_what_is_missing_and_nothing_is_left(offline, tmp_path):
    with pytest.raises(LabError, match=r"kubernetes-server ==1\.34\.3.* cannot be fetched from conda-forge") as caught:
        programs.control_plane("1.34.3")

    assert "\n" not in str(caught.value)
    assert "HTTPS_PROXY" in caught.value.remedy
    assert {path.name for path in (tmp_path / "orchestrator-lab").iterdir() if path.is_dir()} <= {"conda-index"}

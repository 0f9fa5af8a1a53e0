"""Validating the URL of a backup destination."""

import pytest

from orchestrator.errors import BadUsage
from orchestrator.maintenance.backups.store.destinations.url import missing_directory, validate_destination


@pytest.mark.parametrize("url", ["s3://key:ab/hunter2@b/p", "s3://key:12/hunter2@b/p", "sftp://me:a/hunter2@vault/srv"])
def test_password_with_a_slash_is_refused_and_not_repeated(url):
    with pytest.raises(BadUsage, match="credentials") as caught:
        validate_destination(url)

    assert "hunter2" not in f"{caught.value} {caught.value.remedy}"


@pytest.mark.parametrize("url", ["sftp://vault:2222/a@b", "sftp://[::1]/a@b", "sftp://me@vault/a@b", "file:///a@b"])
def test_path_may_contain_an_at_sign(url):
    validate_destination(url)


@pytest.mark.parametrize("url", ["sftp://[::1/dir", "file://[/x", "s3://[b"])
def test_unclosed_bracket_is_a_usage_error(url):
    with pytest.raises(BadUsage, match="invalid host"):
        validate_destination(url)


def test_missing_directory_refuses_a_malformed_file_url():
    with pytest.raises(BadUsage, match="invalid host"):
        missing_directory("file://[/x")

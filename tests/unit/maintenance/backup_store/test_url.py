"""Validating the URL of a backup destination."""

import pytest

from orchestrator.errors import BadUsage
from orchestrator.maintenance.backup_store.destinations.url import validate_destination


@pytest.mark.parametrize("url", ["s3://key:ab/hunter2@b/p", "s3://key:12/hunter2@b/p", "sftp://me:a/hunter2@vault/srv"])
def test_password_with_a_slash_is_refused_and_not_repeated(url):
    with pytest.raises(BadUsage, match="credentials") as caught:
        validate_destination(url)

    assert "hunter2" not in f"{caught.value} {caught.value.remedy}"


@pytest.mark.parametrize("url", ["sftp://vault:2222/a@b", "sftp://[::1]/a@b", "sftp://me@vault/a@b", "file:///a@b"])
def test_path_may_contain_an_at_sign(url):
    validate_destination(url)

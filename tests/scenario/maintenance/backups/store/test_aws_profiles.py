"""Credentials and settings for S3 are found as the AWS CLI finds them."""

import codecs
import hashlib
import json
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest

from orchestrator.errors import StoreError
from orchestrator.maintenance.backups.store.destinations.object_store import PART_BYTES
from orchestrator.maintenance.backups.store.destinations.url import open_store
from tests.fakes.certificates import Certificates
from tests.fakes.s3 import EXPIRY, FakeS3, error

KEYS = "aws_access_key_id = {}\naws_secret_access_key = hunter2\n"
ROLE = "role_arn = arn:aws:iam::123456789012:role/backup\n"
SSO = "sso_start_url = https://sso.invalid\nsso_region = us-east-1\nsso_account_id = 1\nsso_role_name = backup\n"


@pytest.fixture
def aws(tmp_path, monkeypatch):
    """The directory `~/.aws`, with keys for the profiles `default` and `offsite`."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("AWS_CONFIG_FILE")
    monkeypatch.delenv("AWS_SHARED_CREDENTIALS_FILE")
    directory = tmp_path / ".aws"
    directory.mkdir()
    (directory / "credentials").write_text("".join(f"[{n}]\n{KEYS.format(n)}" for n in ("default", "offsite")))
    return directory


@pytest.fixture
def s3(aws, monkeypatch):
    with FakeS3() as server:
        for name in ("AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL_SSO"):
            monkeypatch.setenv(name, server.url)
        yield server


@pytest.fixture
def keys_in_environment(monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "environment")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "hunter2")


def store_at(server, settings=""):
    return open_store(f"s3://b/prod?endpoint={server.url}{settings}", resolve_host=None)


def request_to(server, settings=""):
    store_at(server, settings).list_files()
    return server.requests[-1]


def failure_at(server, settings=""):
    with pytest.raises(StoreError) as caught:
        request_to(server, settings)
    said = f"{caught.value} {caught.value.remedy}"
    assert "hunter2" not in said
    assert "\n" not in said
    return said


def use_process(aws, script):
    (aws / "process").write_text(script)
    (aws / "config").write_text(f"[profile vault]\ncredential_process = sh {aws / 'process'}\n")


def issued(key_id, expiry):
    return json.dumps({"Version": 1, "AccessKeyId": key_id, "SecretAccessKey": "hunter2", "Expiration": expiry})


# ---- which credentials are used ---------------------------------------------------------------------------------


@pytest.mark.parametrize(("variable", "expected"), [("", "default"), ("offsite", "offsite")])
def test_profile_is_chosen_by_its_variable(s3, monkeypatch, variable, expected):
    monkeypatch.setenv("AWS_PROFILE", variable)

    assert request_to(s3).key_id == expected


def test_keys_in_the_environment_win_over_all_profiles_but_that_of_the_url(s3, keys_in_environment, monkeypatch):
    monkeypatch.setenv("AWS_PROFILE", "default")
    monkeypatch.setenv("AWS_SESSION_TOKEN", "token")

    requests = [request_to(s3), request_to(s3, "&profile=offsite")]

    assert [(r.key_id, r.headers["x-amz-security-token"]) for r in requests] == [
        ("environment", "token"),
        ("offsite", None),
    ]


def test_role_is_assumed_once_for_all_uses_of_a_destination(s3, aws):
    (aws / "config").write_text(f"[profile role]\n{ROLE}source_profile = offsite\n")

    assert [request_to(s3, "&profile=role").key_id for _ in range(2)] == ["AssumeRole"] * 2
    assert [login.key_id for login in s3.logins] == ["offsite"]


def test_web_identity_of_a_pod_is_used(s3, aws, monkeypatch):
    (aws / "token").write_text("a-token")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(aws / "token"))
    monkeypatch.setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/backup")

    assert request_to(s3).key_id == "AssumeRoleWithWebIdentity"


def test_role_of_the_instance_is_the_last_resort(s3, aws, monkeypatch):
    (aws / "credentials").unlink()
    monkeypatch.setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", s3.url)
    monkeypatch.delenv("AWS_EC2_METADATA_DISABLED")

    assert request_to(s3).key_id == "instance"


def test_credentials_that_expire_during_an_upload_are_refreshed(s3, aws, tmp_path):
    soon = (datetime.now(UTC) + timedelta(minutes=9)).isoformat()  # botocore refreshes in the last ten minutes
    (aws / "issued").write_text(issued("old", soon))
    use_process(aws, f"cat {aws / 'issued'}")
    (tmp_path / "a.db").write_bytes(bytes(PART_BYTES + 1))

    def expire_after_the_start(request):
        if "uploads" in request.query:
            (aws / "issued").write_text(issued("new", EXPIRY))
        return "uploadId" in request.query and request.key_id == "old" and error(400, "ExpiredToken")

    s3.refuse = expire_after_the_start
    store_at(s3, "&profile=vault").put(tmp_path / "a.db", "a.db", hashlib.sha256(bytes(PART_BYTES + 1)).hexdigest())

    assert [request.key_id for request in s3.requests if request.method == "POST"] == ["old", "new"]


def test_failed_refresh_is_quoted(s3, aws):
    soon = (datetime.now(UTC) + timedelta(minutes=9)).isoformat()
    use_process(aws, f"echo '{issued('old', soon)}'")
    store = store_at(s3, "&profile=vault")
    store.list_files()
    use_process(aws, "echo the vault is sealed >&2; exit 1")

    with pytest.raises(StoreError, match=r"cannot get credentials: .*the vault is sealed"):
        store.list_files()


# ---- what worked before profiles were read ----------------------------------------------------------------------


def test_keys_in_the_environment_need_no_valid_profile(s3, aws, keys_in_environment, monkeypatch):
    monkeypatch.setenv("AWS_PROFILE", "gone")
    assert request_to(s3).key_id == "environment"

    monkeypatch.delenv("AWS_PROFILE")
    (aws / "config").write_text("not a section")
    assert request_to(s3).key_id == "environment"


def test_variables_of_obstore_still_work(s3, aws, keys_in_environment, monkeypatch):
    monkeypatch.setenv("AWS_TOKEN", "token")
    assert request_to(s3).headers["x-amz-security-token"] == "token"

    (aws / "credentials").unlink()
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_SKIP_SIGNATURE", "true")
    assert request_to(s3).key_id == ""


# ---- settings ---------------------------------------------------------------------------------------------------


def test_region_is_that_of_the_url_the_environment_or_the_profile(s3, aws, monkeypatch):
    (aws / "config").write_text("[default]\nregion = profile\n")
    regions = [request_to(s3, "&profile=offsite").region, request_to(s3).region]
    for variable in ("AWS_DEFAULT_REGION", "AWS_REGION"):
        monkeypatch.setenv(variable, variable)
        regions.append(request_to(s3).region)
    regions.append(request_to(s3, "&region=url").region)

    assert regions == ["us-east-1", "profile", "AWS_DEFAULT_REGION", "AWS_REGION", "url"]


@pytest.mark.slow
def test_two_destinations_have_the_servers_and_settings_of_their_profiles(s3, aws):
    with FakeS3() as other:
        (aws / "config").write_text(
            f"[default]\nendpoint_url = {s3.url}\n"
            f"[profile offsite]\nendpoint_url = {s3.url}\nservices = own\n"
            "request_checksum_calculation = when_required\n"
            f"[services own]\ns3 =\n  endpoint_url = {other.url}\n"
        )

        for url in ("s3://b/prod", "s3://b/prod?profile=offsite"):
            open_store(url, resolve_host=None).put_bytes(b"abc", "a.json")

    uploads = [s3.requests[0], other.requests[0]]
    assert [(request.key_id, request.has_checksum) for request in uploads] == [("default", True), ("offsite", False)]


def test_endpoint_of_a_profile_needs_tls_too(aws):
    (aws / "config").write_text("[default]\nendpoint_url = http://minio.invalid:9000\n")

    with pytest.raises(StoreError, match=r"profile default: .* without TLS"):
        open_store("s3://b/prod", resolve_host=None).list_files()


def test_ca_bundle_of_the_profile_is_trusted(aws):
    certificates = Certificates(aws)
    (aws / "config").write_text(f"[default]\nca_bundle = {certificates.ca_file}\n")

    with FakeS3(tls=certificates.context()) as server:
        assert request_to(server).key_id == "default"


# ---- files as people save them, and mistakes --------------------------------------------------------------------


def test_line_breaks_in_variables_and_files_do_no_harm(s3, aws, monkeypatch):
    (aws / "credentials").write_text(f"[offsite]\n{KEYS.format('offsite')}", newline="\r\n")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION"):
        monkeypatch.setenv(name, "value\r\n")

    assert [request_to(s3).key_id, request_to(s3, "&profile=offsite").key_id] == ["value", "offsite"]


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (codecs.BOM_UTF8 + f"[default]\n{KEYS}".encode(), "byte order mark"),
        (b"aws_secret_access_key = hunter2\n", "cannot parse"),
        (b"[default]\naws_access_key_id = key\n", "aws_secret_access_key"),
        (b"[default]\naws_secret_access_key = hunter2\naws_access_key_id = one\n  two\n", "control character"),
        (b"", "set AWS_ACCESS_KEY_ID"),
    ],
)
def test_invalid_credentials_file_is_explained(s3, aws, content, said):
    (aws / "credentials").write_bytes(content)

    assert said in failure_at(s3)


def test_mistyped_profile_does_not_fall_back_to_other_credentials(s3, keys_in_environment):
    said = failure_at(s3, "&profile=ofsite")

    assert "(ofsite) could not be found" in said
    assert "offsite" in said
    assert s3.requests == []


@pytest.mark.parametrize("script", ["echo hunter2", "echo '[\"hunter2\"]'", "exit 1"])
def test_broken_credential_process_is_reported_without_its_output(s3, aws, script):
    use_process(aws, script)

    assert "check profile vault" in failure_at(s3, "&profile=vault")


def test_role_that_needs_mfa_is_refused_instead_of_prompting(s3, aws):
    (aws / "config").write_text(
        f"[profile first]\n{ROLE}source_profile = offsite\nmfa_serial = arn:aws:iam::123456789012:mfa/me\n"
        f"[profile second]\n{ROLE}source_profile = first\n"
    )

    assert "export-credentials --format env --profile second" in failure_at(s3, "&profile=second")


def test_rejected_credentials_are_named_by_their_profile(s3):
    s3.refuse = lambda _: error(403, "InvalidAccessKeyId", "no such key")

    assert "check the credentials of profile offsite" in failure_at(s3, "&profile=offsite")


@pytest.mark.slow
def test_sso_works_after_a_login(s3, aws):
    """In a new process, because botocore finds its SSO cache when it is imported."""
    (aws / "config").write_text(f"[profile sso]\n{SSO}")
    command = [sys.executable, "-m", "orchestrator", "etcd", "list", "--from", f"s3://b?endpoint={s3.url}&profile=sso"]
    cache = aws / "sso/cache" / f"{hashlib.sha1(b'https://sso.invalid').hexdigest()}.json"

    before = subprocess.run(command, capture_output=True, text=True, check=False)
    cache.parent.mkdir(parents=True, exist_ok=True)
    cache.write_text(json.dumps({"accessToken": "token", "expiresAt": EXPIRY}))
    after = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (before.returncode, after.returncode) == (40, 0)
    assert "aws sso login --profile sso" in before.stderr
    assert s3.requests[-1].key_id == "sso"

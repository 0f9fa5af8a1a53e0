"""The requests that are sent to an object store, and what the user is told about its errors."""

import hashlib
import os

import pytest

from orchestrator.errors import StoreError
from orchestrator.maintenance.backups.store.destinations import object_errors
from orchestrator.maintenance.backups.store.destinations.object_store import PART_BYTES
from orchestrator.maintenance.backups.store.destinations.url import open_store
from tests.fakes.s3 import FakeS3, Response, error

DENIED = error(403, "AccessDenied", "denied by the bucket policy")
NEEDS_CHECKSUM = error(
    400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required for requests with Object Lock"
)


@pytest.fixture
def s3(monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "hunter2")
    with FakeS3() as server:
        yield server


@pytest.fixture
def other():
    with FakeS3() as server:
        yield server


def store_at(server, settings=""):
    return open_store(f"s3://b/prod?endpoint={server.url}{settings}", resolve_host=None)


def upload(store, tmp_path, size_bytes=3):
    content = bytes(size_bytes)
    (tmp_path / "a.db").write_bytes(content)
    store.put(tmp_path / "a.db", "a.db", hashlib.sha256(content).hexdigest())


def failure_of(use):
    with pytest.raises(StoreError) as caught:
        use()
    return caught.value


# ---- endpoints and regions --------------------------------------------------------------------------------------


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
def test_the_endpoint_of_a_destination_wins_over_that_of_the_environment(s3, other, monkeypatch, variable):
    monkeypatch.setenv(variable, other.url)

    store_at(s3).list_files()

    assert (len(s3.requests), other.requests) == (1, [])
    assert os.environ[variable] == other.url


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
def test_a_destination_without_an_endpoint_is_at_that_of_the_environment(s3, monkeypatch, variable):
    monkeypatch.setenv(variable, s3.url)

    open_store("s3://b/prod", resolve_host=None).list_files()

    assert len(s3.requests) == 1


def test_the_variable_for_s3_wins_over_the_one_for_all_services(s3, other, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", other.url)
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", s3.url)

    open_store("s3://b/prod", resolve_host=None).list_files()

    assert (len(s3.requests), other.requests) == (1, [])


ELSEWHERE = {
    "redirect": error(301, "PermanentRedirect", x_amz_bucket_region="eu-west-3"),
    "element": error(400, "AuthorizationHeaderMalformed", "the region 'x' is wrong", "<Region>eu-west-3</Region>"),
    "message": error(400, "AuthorizationHeaderMalformed", "the region 'x' is wrong; expecting &#39;eu-west-3&#39;"),
}


@pytest.mark.parametrize("response", ELSEWHERE)
def test_bucket_in_another_region_is_followed(s3, response):
    s3.objects["prod/a.json"] = b"abc"
    s3.refuse = lambda request: request.region != "eu-west-3" and ELSEWHERE[response]

    assert store_at(s3).get_bytes("a.json") == b"abc"


@pytest.mark.parametrize("response", ELSEWHERE)
def test_wrong_region_in_the_url_is_reported_with_the_right_one(s3, response):
    s3.refuse = lambda request: request.region != "eu-west-3" and ELSEWHERE[response]

    assert "region=eu-west-3" in failure_of(store_at(s3, "&region=x").list_files).remedy


def test_redirect_that_names_no_region_is_reported(s3):
    s3.refuse = lambda _: error(301, "PermanentRedirect")

    assert "region=NAME" in failure_of(store_at(s3).list_files).remedy


# ---- optional parts of S3 ---------------------------------------------------------------------------------------


def checksums(server):
    """Return for each upload whether it had a checksum."""
    return [request.has_checksum for request in server.requests if request.method == "PUT"]


def test_uploads_have_a_checksum_for_object_lock(s3):
    store_at(s3).put_bytes(b"abc", "a.json")

    assert s3.requests[0].headers["x-amz-checksum-sha256"] == "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0="


@pytest.mark.parametrize(
    "response",
    [
        error(400, "NotImplemented", "a header is not implemented"),
        error(400, "InvalidArgument", "header x-amz-checksum-sha256 is not supported"),
        error(400, "InvalidArgument"),
        error(400, "XAmzContentSHA256Mismatch"),
    ],
)
def test_uploads_continue_without_a_checksum_that_the_store_rejects(s3, response):
    s3.refuse = lambda request: request.has_checksum and response
    store = store_at(s3)

    store.put_bytes(b"abc", "a.json")
    store.put_bytes(b"abc", "b.json")

    assert checksums(s3) == [True, False, False]


@pytest.mark.parametrize("value", ["when_required", "WHEN_REQUIRED"])
def test_checksums_can_be_turned_off_as_for_the_aws_cli(s3, monkeypatch, value):
    monkeypatch.setenv("AWS_REQUEST_CHECKSUM_CALCULATION", value)
    monkeypatch.setenv("AWS_CHECKSUM_ALGORITHM", "sha256")  # obstore's own variable

    store_at(s3).put_bytes(b"abc", "a.json")

    assert checksums(s3) == [False]


def test_checksum_that_is_turned_off_is_sent_when_it_is_required(s3, monkeypatch):
    monkeypatch.setenv("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required")
    s3.refuse = lambda request: request.method == "PUT" and not request.has_checksum and NEEDS_CHECKSUM

    store_at(s3).put_bytes(b"abc", "a.json")

    assert checksums(s3) == [False, True]


def test_attempt_without_a_checksum_does_not_hide_the_real_error(s3):
    s3.refuse = lambda request: error(400, "InvalidRequest", "the cause") if request.has_checksum else NEEDS_CHECKSUM

    assert "the cause" in str(failure_of(lambda: store_at(s3).put_bytes(b"abc", "a.json")))


def test_small_file_needs_no_multipart_upload_and_deletion_no_bulk_request(s3, tmp_path):
    s3.refuse = lambda request: request.method == "POST" and error(400, "NotImplemented")
    store = store_at(s3)

    upload(store, tmp_path)
    assert list(s3.objects) == ["prod/a.db"]
    store.remove("a.db")
    assert not s3.objects


@pytest.mark.slow
def test_first_request_outlasts_a_burst_of_errors(s3):
    errors = [error(503, "SlowDown", "reduce the request rate")] * 4
    s3.refuse = lambda _: errors and errors.pop()

    assert store_at(s3).list_files() == ()


# ---- errors -----------------------------------------------------------------------------------------------------

USES = {
    "list": lambda store: store.list_files(),
    "read": lambda store: store.get_bytes("a.json"),
    "write": lambda store: store.put_bytes(b"abc", "a.json"),
    "remove": lambda store: store.remove("a.json"),
}


@pytest.mark.parametrize(
    ("use", "status", "code", "message", "hint"),
    [
        ("list", 403, "AccessDenied", "Access Denied", "grant s3:ListBucket"),
        ("read", 403, "AccessDenied", "Access Denied", "grant s3:GetObject"),
        ("write", 403, "AccessDenied", "Access Denied", "grant s3:PutObject"),
        ("write", 403, "AccessDenied", "with an explicit deny", "set AWS_SERVER_SIDE_ENCRYPTION"),
        ("remove", 403, "AccessDenied", "Access Denied", "grant s3:DeleteObject"),
        ("write", 403, "AccessDenied", "User: u is not authorized to perform: kms:GenerateDataKey", "KMS key"),
        ("read", 400, "InvalidRequest", "stored using a form of Server Side Encryption", "AWS_SERVER_SIDE_ENCRYPTION"),
        ("read", 403, "RequestTimeTooSkewed", "the difference is too large", "clock"),
        ("read", 403, "InvalidObjectState", "not valid for the storage class", "--bucket b --key prod/a.json"),
        ("remove", 403, "AccessDenied", "Access Denied because object protected by object lock.", "lock expires"),
        ("write", 400, "InvalidRequest", "Object is WORM protected and cannot be overwritten", "lock expires"),
        ("remove", 409, "BlobImmutableDueToLegalHold", "the blob is immutable", "lock expires"),
        ("read", 400, "ExpiredToken", "The provided token has expired.", "renew the key in AWS_ACCESS_KEY_ID"),
        ("list", 403, "InvalidAccessKeyId", "no such key", "check the key in AWS_ACCESS_KEY_ID"),
        ("read", 404, "InvalidAccessKeyId", "no such key", "check the key in AWS_ACCESS_KEY_ID"),
        ("remove", 404, "XAdminUserNotFound", "no such user", "check the key in AWS_ACCESS_KEY_ID"),
        ("read", 403, "SignatureDoesNotMatch", "check your key", "check the key in AWS_ACCESS_KEY_ID"),
        ("write", 403, "QuotaExceeded", "the bucket is full", "fix the problem"),
    ],
)
def test_error_of_the_store_is_quoted_with_its_own_hint(s3, use, status, code, message, hint):
    s3.refuse = lambda _: error(status, code, message, "<Token-0>hunter2</Token-0>")

    failure = failure_of(lambda: USES[use](store_at(s3)))

    assert str(failure).endswith(f"{code}: {message}")
    assert hint in failure.remedy
    assert "set AWS_ACCESS_KEY_ID" not in failure.remedy
    assert "hunter2" not in f"{failure} {failure.remedy}"
    assert len(s3.requests) <= 2  # it is not waited out


def test_encryption_header_is_sent(s3, monkeypatch):
    monkeypatch.setenv("AWS_SERVER_SIDE_ENCRYPTION", "AES256")
    s3.refuse = lambda request: request.headers["x-amz-server-side-encryption"] != "aws:kms" and DENIED

    failure = failure_of(lambda: store_at(s3).put_bytes(b"abc", "a.json"))

    assert s3.requests[0].headers["x-amz-server-side-encryption"] == "AES256"
    assert "accepts AWS_SERVER_SIDE_ENCRYPTION=AES256" in failure.remedy


def test_upload_works_where_a_missing_file_is_forbidden(s3, tmp_path):
    s3.refuse = lambda request: request.method in ("HEAD", "GET") and not s3.objects and DENIED

    upload(store_at(s3), tmp_path)

    assert list(s3.objects) == ["prod/a.db"]


def test_write_only_key_is_told_why_it_must_read(s3, tmp_path):
    s3.refuse = lambda request: request.method != "PUT" and DENIED

    failure = failure_of(lambda: upload(store_at(s3), tmp_path))

    assert "s3:GetObject" in failure.remedy
    assert "read back" in failure.__notes__[0]


def test_denied_deletion_does_not_hide_a_corrupted_upload(s3, tmp_path):
    s3.refuse = lambda request: {"PUT": Response(), "DELETE": DENIED}.get(request.method)
    s3.objects["prod/a.db"] = b"bad"

    assert "corrupted" in failure_of(lambda: upload(store_at(s3), tmp_path)).__notes__[0]


def test_failed_upload_that_cannot_be_aborted_names_that_permission(s3, tmp_path):
    s3.refuse = lambda request: "uploadId" in request.query and request.method != "PUT" and DENIED

    failure = failure_of(lambda: upload(store_at(s3), tmp_path, PART_BYTES + 1))

    assert "s3:AbortMultipartUpload" in failure.remedy


ANSWER = (
    "Generic S3 error: Error performing PUT https://s3.example.org/b/k?sig=hunter2 in 1ms - Server returned non-2xx"
)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (
            f"{ANSWER} status code: 404 Not Found: <Error><Code>NoSuchBucket</Code></Error>",
            "bucket not found at https://s3",
        ),
        (
            f"{ANSWER} status code: 403 Forbidden: <Error><Code>AccessDenied</Code><Message>No\n way</Message></Error>",
            "AccessDenied: No way",
        ),
        (f"{ANSWER} status code: 403 Forbidden: ", "request: 403 Forbidden"),
        (f"{ANSWER} status code: 413 Payload Too Large: <html>\n{'x' * 9000}", "request: 413 Payload Too Large"),
        (f"{ANSWER}\n\nDebug source:\n source: dns error", "https://s3.example.org: unknown host"),
        (f"{ANSWER}\n\nDebug source:\n message: Connection refused", "connection refused"),
        (f"{ANSWER}\n\nDebug source:\n InvalidCertificate(\n  UnknownIssuer", "not trusted (UnknownIssuer)"),
        (f"{ANSWER}\n\nDebug source:\n source: TimedOut", "timed out"),
        ("Generic MicrosoftAzure error: Account must be specified", "no credentials"),
        ("Something\n new", "Something new"),
        (f"{ANSWER} {'x' * 9000}", "Server returned"),
    ],
)
def test_the_answer_of_an_object_store_becomes_one_line_without_secrets(text, said):
    why, remedy = object_errors.explain(object_errors.parse(text), object_errors.Request("s3", "write", "a key"))

    assert said in why
    assert remedy
    assert "\n" not in why
    assert len(why) <= 300
    assert "hunter2" not in why + remedy

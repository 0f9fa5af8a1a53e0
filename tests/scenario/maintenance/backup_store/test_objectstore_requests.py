"""The requests that are sent to an object store, recorded by two servers on loopback."""

import http.server
import os
import threading

import pytest

from orchestrator.errors import StoreError
from orchestrator.maintenance.backup_store.destinations.url import open_store

NOTHING = b'<?xml version="1.0"?><ListBucketResult></ListBucketResult>'


class Listener(http.server.ThreadingHTTPServer):
    """An empty object store that takes everything and keeps nothing."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.asked = []
        self.refuse = lambda _request: None  # returns the status, code and message of an error
        self.thread = threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True)
        self.thread.start()

    @property
    def url(self):
        return f"http://127.0.0.1:{self.server_port}"

    def end(self):
        self.shutdown()
        self.server_close()
        self.thread.join()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        self.server.asked.append((self.command, self.path.partition("?")[0], dict(self.headers)))
        body = b"" if self.command == "HEAD" else NOTHING
        status = 404 if self.command == "HEAD" else 200
        if refusal := self.server.refuse(self):
            status, code, message = refusal
            body = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()
        self.send_response(status)
        self.send_header("ETag", '"1"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_HEAD = do_PUT = do_DELETE = do_GET  # noqa: N815  http.server names them

    def log_message(self, *args):
        pass


@pytest.fixture
def servers():
    made = [Listener(), Listener()]
    yield made
    for each in made:
        each.end()


@pytest.fixture
def environment(monkeypatch):
    """Credentials, so that no cloud is asked for any."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    return monkeypatch


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
def test_the_endpoint_of_a_destination_wins_over_that_of_the_environment(servers, environment, variable):
    named, other = servers
    environment.setenv(variable, other.url)

    open_store(f"s3://b/prod?endpoint={named.url}", resolve_host=None).list_files()

    assert ([method for method, _, _ in named.asked], other.asked) == (["GET"], [])
    assert os.environ[variable] == other.url


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
def test_a_destination_without_an_endpoint_is_at_that_of_the_environment(servers, environment, variable):
    environment.setenv(variable, servers[0].url)

    open_store("s3://b/prod", resolve_host=None).list_files()

    assert len(servers[0].asked) == 1


def test_the_variable_for_s3_wins_over_the_one_for_all_services(servers, environment):
    environment.setenv("AWS_ENDPOINT_URL", servers[0].url)
    environment.setenv("AWS_ENDPOINT_URL_S3", servers[1].url)

    open_store("s3://b/prod", resolve_host=None).list_files()

    assert [len(each.asked) for each in servers] == [0, 1]


def test_uploads_have_a_checksum_for_object_lock(servers, environment):
    store = open_store(f"s3://b/prod?endpoint={servers[0].url}", resolve_host=None)

    with pytest.raises(StoreError):  # this server has not kept it
        store.put_bytes(b"abc", "a.json")

    sent = next(headers for method, _, headers in servers[0].asked if method == "PUT")
    assert sent["x-amz-checksum-sha256"] == "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0="


def uploads(server):
    """Upload a file after a listing. Return for each attempt whether it had a checksum."""
    store = open_store(f"s3://b/prod?endpoint={server.url}", resolve_host=None)
    store.list_files()
    with pytest.raises(StoreError):  # this server has not kept it
        store.put_bytes(b"abc", "a.json")
    return ["x-amz-checksum-sha256" in headers for method, _, headers in server.asked if method == "PUT"]


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ((400, "NotImplemented", "a header is not implemented"), [True, False]),
        ((400, "InvalidArgument", "header x-amz-checksum-sha256 is not supported"), [True, False]),
        ((403, "AccessDenied", "denied by the bucket policy"), [True]),
    ],
)
def test_upload_is_repeated_without_a_checksum_that_the_store_rejects(servers, environment, error, expected):
    servers[0].refuse = lambda request: (
        "x-amz-checksum-sha256" in request.headers and request.command == "PUT" and error
    )

    assert uploads(servers[0]) == expected


def test_upload_outlasts_a_burst_of_errors(servers, environment):
    errors = [(503, "SlowDown", "reduce the request rate")] * 3
    servers[0].refuse = lambda request: request.command == "PUT" and errors and errors.pop()

    assert len(uploads(servers[0])) == 4


def test_deletion_needs_no_bulk_request(servers, environment):
    open_store(f"s3://b/prod?endpoint={servers[0].url}", resolve_host=None).remove("a.json")

    assert ("DELETE", "/b/prod/a.json") in [(method, path) for method, path, _ in servers[0].asked]

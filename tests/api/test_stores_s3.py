"""The contract of `test_stores.py`, tested against a real S3 server."""

import hashlib
import signal
import socket
import threading
import time

import pytest

from lab import loopback, s3
from lab.processes import wait_for
from orchestrator.cluster.stores import StoreEntry
from orchestrator.errors import StoreError
from orchestrator.maintenance.backups.store.destinations.object_store import PART_BYTES
from orchestrator.maintenance.backups.store.destinations.url import open_store
from tests.fakes.sources import Eventful
from tests.scenario.maintenance.backups.store.test_stores import BIG, Contract, digest, names_in

pytestmark = [pytest.mark.api, pytest.mark.compiled]

#: Long enough for a busy machine, and short enough for a user to wait.
RETRY_TIMEOUT_S = 60


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with s3.running(tmp_path_factory.mktemp("s3") / "server") as made:
        yield made


@pytest.fixture
def cloud(server, monkeypatch):
    """The environment of a user of this server."""
    for name, value in server.environment.items():
        monkeypatch.setenv(name, value)
    return monkeypatch


@pytest.fixture
def bucket(server, cloud, request):
    """The directory of a bucket of the test's own."""
    return server.make_bucket("b" + hashlib.sha256(request.node.nodeid.encode()).hexdigest()[:20])


@pytest.fixture
def store(bucket):
    return open_store(f"s3://{bucket.name}/backups/of a/cluster", resolve_host=None)


@pytest.fixture
def there(bucket):
    place = bucket / "backups/of a/cluster"
    return lambda: names_in(place) if place.exists() else []


@pytest.fixture
def source(tmp_path):
    """More than one part of an upload."""
    path = tmp_path / "large"
    path.write_bytes(BIG * 3)
    return path


class TestS3(Contract):
    tells_room = False


def test_a_bucket_may_be_used_without_a_prefix(bucket):
    store = open_store(f"s3://{bucket.name}", resolve_host=None)

    store.put_bytes(b"x", "a.json")

    assert [f.name for f in store.list_files()] == names_in(bucket)[-1:] == ["a.json"]


def test_other_prefixes_are_not_listed(bucket):
    for prefix in ("a", "ab", "a/b"):
        open_store(f"s3://{bucket.name}/{prefix}", resolve_host=None).put_bytes(b"x", f"{prefix[-1]}.json")

    (file,) = open_store(f"s3://{bucket.name}/a/", resolve_host=None).list_files()

    assert isinstance(file, StoreEntry)
    assert (file.name, file.size_bytes) == ("a.json", 1)


def test_listing_continues_past_the_first_page(bucket):
    directory = bucket / "many"
    directory.mkdir()
    for n in range(2100):
        (directory / f"{n:04}.json").write_bytes(b"x")

    found = open_store(f"s3://{bucket.name}/many", resolve_host=None).list_files()

    assert [f.name for f in found] == [f"{n:04}.json" for n in range(2100)]


def test_an_upload_of_several_parts_is_intact(store, source, tmp_path):
    store.put(source, "a.db", digest(BIG * 3))
    store.get("a.db", tmp_path / "back")

    assert (tmp_path / "back").read_bytes() == BIG * 3


def test_an_upload_that_is_interrupted_leaves_neither_object_nor_parts(server, store, source, there):
    killer = threading.Thread(target=signal.pthread_kill, args=(threading.get_ident(), signal.SIGINT))
    began = time.monotonic()

    def interrupt():
        killer.start()
        killer.join()  # no further part is on its way when the upload is aborted

    with pytest.raises(KeyboardInterrupt):
        store.put(in_the_middle(source, server, interrupt, goes_on=True), "a.db", digest(BIG * 3))
    killer.join()

    assert time.monotonic() - began < RETRY_TIMEOUT_S
    assert there() == []
    # Source: Amazon S3 API, AbortMultipartUpload: a part that is on its way may still arrive.
    wait_for("the last part to go", lambda: server.half_written() == [], timeout_s=RETRY_TIMEOUT_S, remedy="")


def in_the_middle(source, server, act, **how):
    """The file, of which `act` sees some parts of the upload only."""
    after_bytes = len(BIG) * 2
    parts = -(-after_bytes // PART_BYTES)  # that are read before
    return Eventful(source).doing(act, lambda: len(server.half_written()) == parts, after_bytes=after_bytes, **how)


def test_object_replaced_during_a_download_is_refused(store, source):
    store.put(source, "a.db", digest(BIG * 3))
    pieces = store._pieces("a.db", None)
    next(pieces)
    store.put_bytes(bytes(len(BIG) * 3), "a.db")

    with pytest.raises(StoreError, match="PreconditionFailed"):
        next(pieces)


# ---- what goes wrong --------------------------------------------------------------------------------------------


def uses(store, source, tmp_path):
    return {
        "list_files": store.list_files,
        "put": lambda: store.put(source, "a.db", digest(BIG * 3)),
        "put_bytes": lambda: store.put_bytes(b"x", "a.json"),
        "get": lambda: store.get("a.db", tmp_path / "back"),
        "get_bytes": lambda: store.get_bytes("a.json"),
    }


def refused(store, source, tmp_path, only=("list_files", "put", "put_bytes", "get", "get_bytes")):
    """Return the error of each operation. Each must be one line and say what to do."""
    errors = {}
    for name, use in uses(store, source, tmp_path).items():
        if name not in only:
            continue
        with pytest.raises(StoreError) as caught:
            use()
        said = f"{caught.value} {caught.value.remedy}"
        assert "\n" not in said
        assert "lab-secret" not in said
        assert len(str(caught.value)) < 500
        errors[name] = said
    assert "back" not in names_in(tmp_path)
    return errors


def test_a_bucket_that_is_missing_is_reported(cloud, source, tmp_path):
    store = open_store("s3://no-such-bucket/p", resolve_host=None)

    for said in refused(store, source, tmp_path).values():
        assert "bucket not found" in said


@pytest.mark.parametrize(
    ("name", "value"), [("AWS_SECRET_ACCESS_KEY", "not-this-one"), ("AWS_ACCESS_KEY_ID", "nobody")]
)
def test_wrong_credentials_are_reported(bucket, cloud, source, tmp_path, name, value):
    cloud.setenv(name, value)
    store = open_store(f"s3://{bucket.name}", resolve_host=None)

    for said in refused(store, source, tmp_path).values():
        assert "check the key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY" in said
        assert "not-this-one" not in said


def test_wrong_region_is_corrected_unless_it_is_in_the_url(bucket, cloud, source, tmp_path):
    cloud.setenv("AWS_REGION", "elsewhere")
    open_store(f"s3://{bucket.name}", resolve_host=None).put(source, "a.db", digest(BIG * 3))
    store = open_store(f"s3://{bucket.name}?region=elsewhere", resolve_host=None)

    for said in refused(store, source, tmp_path).values():
        assert f"set region={s3.REGION}" in said


def test_missing_credentials_error_lists_the_variables_to_set(bucket, cloud, source, tmp_path):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        cloud.delenv(name)
    store = open_store(f"s3://{bucket.name}", resolve_host=None)

    for said in refused(store, source, tmp_path).values():
        assert "no credentials" in said
        assert "set AWS_ACCESS_KEY_ID" in said


def test_refused_connection_is_reported_quickly(cloud, source, tmp_path):
    with socket.socket() as not_listening:
        not_listening.bind((loopback.ADDRESS, 0))
        endpoint = f"http://{loopback.ADDRESS}:{not_listening.getsockname()[1]}"
        store = open_store(f"s3://bucket/p?endpoint={endpoint}", resolve_host=None)
        began = time.monotonic()

        for said in refused(store, source, tmp_path).values():
            assert f"connect to {endpoint}" in said

    assert time.monotonic() - began < RETRY_TIMEOUT_S


def test_unknown_host_name_is_reported(cloud, source, tmp_path):
    store = open_store("s3://bucket/p?endpoint=https://no-such-host.invalid", resolve_host=None)

    for said in refused(store, source, tmp_path, only=("list_files", "put")).values():
        assert "connect to https://no-such-host.invalid" in said


@pytest.mark.lab_full
def test_silent_server_times_out_within_a_minute(cloud, source, tmp_path):
    with socket.create_server((loopback.ADDRESS, 0)) as silent:
        cloud.setenv("AWS_ENDPOINT_URL", f"http://{loopback.ADDRESS}:{silent.getsockname()[1]}")
        store = open_store("s3://bucket/p", resolve_host=None)
        began = time.monotonic()

        (said,) = refused(store, source, tmp_path, only=("put",)).values()

    assert "timed out" in said
    assert time.monotonic() - began < RETRY_TIMEOUT_S


def test_a_server_that_goes_down_in_the_middle_of_an_upload_is_reported_soon(tmp_path, cloud, source):
    with s3.running(tmp_path / "own") as server:
        bucket = server.make_bucket("bucket")
        store = open_store(f"s3://bucket/p?endpoint={server.endpoint}", resolve_host=None)
        began = time.monotonic()
        with pytest.raises(StoreError, match=f"a.db: .*{server.endpoint}"):
            store.put(in_the_middle(source, server, server.stop), "a.db", digest(BIG * 3))

    assert time.monotonic() - began < RETRY_TIMEOUT_S
    assert not (bucket / "p" / "a.db").exists()


def test_a_private_ca_is_trusted_when_it_is_given(tmp_path, cloud, source):
    with s3.running(tmp_path / "own", tls=True) as server:
        server.make_bucket("bucket")
        cloud.delenv("AWS_ENDPOINT_URL")
        unknown = open_store(f"s3://bucket/p?endpoint={server.endpoint}", resolve_host=None)
        known = open_store(f"s3://bucket/p?endpoint={server.endpoint}&ca={server.certificate}", resolve_host=None)

        (said,) = refused(unknown, source, tmp_path, only=("list_files",)).values()
        known.put(source, "a.db", digest(BIG * 3))

    assert f"{server.endpoint}: its certificate is not trusted (UnknownIssuer)" in said

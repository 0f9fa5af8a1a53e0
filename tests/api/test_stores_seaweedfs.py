"""The contract of `test_stores.py`, and the permissions in the documentation, tested against a second S3 server."""

import json
import re

import pytest

from lab import seaweedfs
from lab.installation import CHECKOUT
from orchestrator.errors import StoreError
from orchestrator.maintenance.backups.store.destinations.url import open_store
from tests.scenario.maintenance.backups.store.test_stores import BIG, Contract, digest

pytestmark = pytest.mark.api

[POLICY] = re.findall(r"```json\n(.*?)```", (CHECKOUT / "docs/reference/object-stores.md").read_text(), re.DOTALL)
#: Each of these has a user who lacks it.
PERMISSIONS = ("ListBucket", "GetObject", "PutObject", "DeleteObject")


def documented_policy(without=""):
    policy = json.loads(POLICY)
    [statement] = policy["Statement"]
    statement["Action"] = [action for action in statement["Action"] if action != f"s3:{without}"]
    if without != "PutObject":  # on AWS, it includes these
        statement["Action"] += ["s3:CreateMultipartUpload", "s3:UploadPart", "s3:CompleteMultipartUpload"]
    return json.dumps(policy)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    policies = {"documented": documented_policy()} | {
        f"no{each}": documented_policy(without=each) for each in PERMISSIONS
    }
    with seaweedfs.running(tmp_path_factory.mktemp("s3"), policies) as made:
        made.client.create_bucket(Bucket="backups")
        yield made


@pytest.fixture
def store_of(server, tmp_path, monkeypatch, request):
    """Opens a directory of the test's own, with a user's profile."""

    def open_as(user, bucket="backups", secret=seaweedfs.SECRET):
        keys = f"aws_access_key_id = {user}\naws_secret_access_key = {secret}"
        (tmp_path / user).write_text(f"[profile {user}]\nendpoint_url = {server.endpoint}\n{keys}\n")
        monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / user))
        return open_store(f"s3://{bucket}/{prefix(request)}?profile={user}", resolve_host=None)

    return open_as


def prefix(request):
    return f"prod/of a/{digest(request.node.nodeid.encode())[:20]}"


@pytest.fixture
def store(store_of):
    return store_of("documented")


@pytest.fixture
def there(server, request):
    def names():
        listing = server.client.list_objects_v2(Bucket="backups", Prefix=f"{prefix(request)}/")
        return [each["Key"].rpartition("/")[2] for each in listing.get("Contents", ())]

    return names


@pytest.fixture
def source(tmp_path):
    (tmp_path / "source").write_bytes(BIG)
    return tmp_path / "source"


class TestSeaweedFS(Contract):
    tells_room = False


@pytest.mark.parametrize("permission", PERMISSIONS)
def test_missing_permission_is_named_and_fails_only_what_needs_it(store_of, source, permission):
    store_of(seaweedfs.ADMIN).put_bytes(b"{}", "a.json")
    store = store_of(f"no{permission}")
    uses = {
        "list": store.list_files,
        "get": lambda: store.get_bytes("a.json"),
        "put": lambda: store.put(source, "a.db", digest(BIG)),
        "remove": lambda: store.remove("a.json"),
    }
    hints = {}
    for name, use in uses.items():
        try:
            use()
        except StoreError as err:
            hints[name] = err.remedy

    needed_by = {"ListBucket": ["list"], "GetObject": ["get", "put"], "PutObject": ["put"], "DeleteObject": ["remove"]}
    assert list(hints) == needed_by[permission]
    assert all(f"grant s3:{permission} to the credentials of profile no{permission}" in h for h in hints.values())


@pytest.mark.parametrize(("user", "secret"), [("nobody", seaweedfs.SECRET), (seaweedfs.ADMIN, "wrong")])
def test_wrong_credentials_are_reported(store_of, user, secret):
    store = store_of(user, secret=secret)

    for use in (store.list_files, lambda: store.get_bytes("a.json"), lambda: store.put_bytes(b"{}", "a.json")):
        with pytest.raises(StoreError) as caught:
            use()
        assert caught.value.remedy == f"check the credentials of profile {user}"


def test_missing_bucket_is_reported(store_of):
    with pytest.raises(StoreError, match="bucket not found"):
        store_of(seaweedfs.ADMIN, "no-such-bucket").list_files()


def test_listing_continues_past_the_first_page(server, store, request):
    names = [f"{n:04}.json" for n in range(1100)]
    for name in names:
        server.client.put_object(Bucket="backups", Key=f"{prefix(request)}/{name}", Body=b"")

    assert [file.name for file in store.list_files()] == names


@pytest.mark.parametrize("checksums", ["when_supported", "when_required"])
def test_locked_files_can_be_replaced_and_removed_but_their_versions_stay(
    server, store_of, source, monkeypatch, checksums
):
    bucket = checksums.replace("_", "-")
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    server.client.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    server.client.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
    monkeypatch.setenv("AWS_REQUEST_CHECKSUM_CALCULATION", checksums)
    store = store_of(seaweedfs.ADMIN, bucket)

    store.put(source, "a.db", digest(BIG))
    store.put_bytes(b"new", "a.db")
    store.remove("a.db")

    assert store.list_files() == ()
    versions = server.client.list_object_versions(Bucket=bucket)["Versions"]
    assert sorted(version["Size"] for version in versions if version["Key"].endswith("a.db")) == [3, len(BIG)]


def test_server_side_encryption_is_requested(server, store, source, monkeypatch, request):
    monkeypatch.setenv("AWS_SERVER_SIDE_ENCRYPTION", "AES256")

    store.put(source, "a.db", digest(BIG))
    store.put_bytes(b"{}", "a.json")

    for name in ("a.db", "a.json"):
        stored = server.client.head_object(Bucket="backups", Key=f"{prefix(request)}/{name}")
        assert stored["ServerSideEncryption"] == "AES256"

"""Destinations of backups: one contract, for a directory and for another machine; `tests/api` has an object store."""

import hashlib
import os
import random
import re
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from orchestrator.cluster.stores import StoreEntry
from orchestrator.errors import BadUsage, HostError, StoreError
from orchestrator.maintenance.backups.store.destinations import base as stores
from orchestrator.maintenance.backups.store.destinations.directory import DirectoryStore
from orchestrator.maintenance.backups.store.destinations.host import HostStore
from orchestrator.maintenance.backups.store.destinations.object_store import ObjectStore, _unset
from orchestrator.maintenance.backups.store.destinations.sftp import AccountStore
from orchestrator.maintenance.backups.store.destinations.url import missing_directory, open_store, split_file
from tests.fakes.disk import small_disk
from tests.fakes.hosts import HereAsRoot, local, machine

#: More than one part of an upload, and of no round size.
BIG = random.Random(1).randbytes(150_000 * 64)
DAY_S = 86_400.0


def digest(content):
    return hashlib.sha256(content).hexdigest()


def names_in(directory):
    return sorted(path.name for path in directory.iterdir())


class Contract:
    """The contract of every store. Subclasses provide `store`, and `there`, which lists all files behind it."""

    #: Whether the store can report its free space.
    tells_room = True

    @pytest.fixture
    def source(self, tmp_path):
        path = tmp_path / "source"
        path.write_bytes(BIG)
        return path

    @pytest.fixture
    def target(self, tmp_path):
        (tmp_path / "targets").mkdir()
        return tmp_path / "targets" / "target"

    def test_there_is_nothing_in_a_store_that_was_never_used(self, store):
        assert store.list_files() == ()
        assert store.tidy(0, 9e9) == ()

    def test_put_and_get(self, store, source, target):
        store.put(source, "a.db", digest(BIG))
        store.get("a.db", target)

        assert target.read_bytes() == BIG
        assert target.stat().st_mode & 0o777 == 0o600
        assert names_in(target.parent) == ["target"]

    def test_download_to_an_impossible_path_is_a_store_error(self, store, source):
        store.put_bytes(b"data", "a.db")

        with pytest.raises(StoreError):
            store.get("a.db", source / "below-a-file")

    def test_files_are_listed_by_name_with_size_and_time(self, store, source, there):
        store.put_bytes(b"{}", "b.json")
        store.put(source, "a.db", digest(BIG))

        first, second = store.list_files()

        assert [(f.name, f.size_bytes) for f in (first, second)] == [("a.db", len(BIG)), ("b.json", 2)]
        assert abs(first.modified - second.modified) < 600
        assert there() == ["a.db", "b.json"]

    def test_a_small_file_is_written_replaced_and_read(self, store):
        store.put_bytes(b"old", "a.json")
        store.put_bytes(b"new", "a.json")

        assert store.get_bytes("a.json") == b"new"
        assert [f.name for f in store.list_files()] == ["a.json"]

    def test_put_replaces_an_existing_file(self, store, source):
        store.put_bytes(b"old", "a.db")

        store.put(source, "a.db", digest(BIG))

        assert store.get_bytes("a.db", len(BIG)) == BIG

    @pytest.mark.parametrize("content", [b"", b"x"])
    def test_empty_files_are_allowed(self, store, tmp_path, target, content):
        (tmp_path / "small").write_bytes(content)

        store.put(tmp_path / "small", "a", digest(content))
        store.get("a", target)

        assert (target.read_bytes(), store.get_bytes("a")) == (content, content)

    @pytest.mark.parametrize("name", ["it's two  words", "-n", "$(id)*", "ä.db", "a%20b", "a+b", "#1?x=y&z"])
    def test_a_file_may_have_any_plain_name(self, store, name):
        store.put_bytes(b"x", name)

        assert [f.name for f in store.list_files()] == [name]
        assert store.get_bytes(name) == b"x"

    @pytest.mark.parametrize("name", ["", ".", "..", ".hidden", "a/b", "../a", "a\nb", "a\0b", "/etc/passwd"])
    def test_other_names_are_refused_everywhere(self, store, source, target, name):
        uses = [
            lambda: store.put(source, name, digest(BIG)),
            lambda: store.put_bytes(b"", name),
            lambda: store.get(name, target),
            lambda: store.get_bytes(name),
            lambda: store.remove(name),
        ]

        for use in uses:
            with pytest.raises(StoreError, match="file name"):
                use()

    def test_checksum_mismatch_is_an_error_and_removes_the_file(self, store, source, there):
        with pytest.raises(StoreError, match=r"a.db .*SHA-256"):
            store.put(source, "a.db", digest(b"something else"))

        assert there() == []

    def test_a_source_that_is_missing_is_an_error_and_leaves_nothing(self, store, tmp_path, there):
        with pytest.raises(StoreError, match="no-such-file: No such file"):
            store.put(tmp_path / "no-such-file", "a.db", digest(b""))

        assert there() == []

    def test_a_file_that_is_missing_is_missing_and_leaves_nothing(self, store, target):
        for use in (lambda: store.get("a.db", target), lambda: store.get_bytes("a.db")):
            with pytest.raises(StoreError, match=r"a.db not found"):
                use()

        assert names_in(target.parent) == []

    def test_a_file_that_is_removed_is_gone_and_may_be_removed_again(self, store):
        store.put_bytes(b"x", "a.db")

        store.remove("a.db")
        store.remove("a.db")

        assert store.list_files() == ()

    def test_a_file_that_is_larger_than_expected_is_not_fetched(self, store, source, target):
        store.put(source, "a.db", digest(BIG))

        with pytest.raises(StoreError, match=f" {len(BIG) - 1} bytes"):
            store.get("a.db", target, limit_bytes=len(BIG) - 1)
        with pytest.raises(StoreError, match=" 1048576 bytes"):
            store.get_bytes("a.db")

        assert names_in(target.parent) == []
        store.get("a.db", target, limit_bytes=len(BIG))
        assert target.stat().st_size == len(BIG)

    def test_target_is_replaced_after_the_download(self, store, target):
        store.put_bytes(b"new", "a.db")
        target.write_bytes(b"old")
        target.chmod(0o644)

        store.get("a.db", target)

        assert (target.read_bytes(), target.stat().st_mode & 0o777) == (b"new", 0o600)

    def test_a_target_that_cannot_be_written_is_reported(self, store, tmp_path):
        store.put_bytes(b"x", "a.db")

        with pytest.raises(StoreError, match="nowhere/target: No such file"):
            store.get("a.db", tmp_path / "nowhere" / "target")

    def test_free_space_is_a_number_where_there_is_a_disk(self, store):
        free = store.free_bytes()

        assert (free > 0) if self.tells_room else free is None

    def test_a_store_may_be_used_by_several_threads(self, store):
        names = [f"{n}.json" for n in range(6)]
        threads = [threading.Thread(target=store.put_bytes, args=(name.encode(), name)) for name in names]

        for each in threads:
            each.start()
        for each in threads:
            each.join()

        assert [store.get_bytes(f.name).decode() for f in store.list_files()] == names


class Disks(Contract):
    """The additional contract of stores on a disk."""

    def test_its_directories_and_files_are_for_nobody_else(self, store, place):
        store.put_bytes(b"x", "a.json")

        assert [p.stat().st_mode & 0o777 for p in (place.parent, place, place / "a.json")] == [0o700, 0o700, 0o600]

    def test_only_plain_files_are_listed(self, store, place):
        store.put_bytes(b"x", "a.json")
        (place / "directory").mkdir()
        (place / "link").symlink_to("a.json")
        (place / ".hidden").write_bytes(b"")
        (place / f".b.db.part-{'0' * 16}").write_bytes(b"")

        assert [f.name for f in store.list_files()] == ["a.json"]

    def test_a_link_in_the_way_is_replaced_and_not_followed(self, store, place, tmp_path):
        store.put_bytes(b"x", "first.json")
        (tmp_path / "precious").write_bytes(b"mine")
        (tmp_path / "elsewhere").mkdir()
        (place / "a.json").symlink_to(tmp_path / "precious")
        (place / "b.json").symlink_to(tmp_path / "elsewhere")

        store.put_bytes(b"new", "a.json")
        store.put_bytes(b"new", "b.json")

        assert [f.name for f in store.list_files()] == ["a.json", "b.json", "first.json"]
        assert (tmp_path / "precious").read_bytes() == b"mine"
        assert names_in(tmp_path / "elsewhere") == []

    def test_a_link_is_not_read(self, store, place, tmp_path, target):
        store.put_bytes(b"x", "a.json")
        (place / "link").symlink_to("a.json")

        for use in (lambda: store.get_bytes("link"), lambda: store.get("link", target)):
            with pytest.raises(StoreError, match="link"):
                use()

    def test_a_directory_in_the_way_is_an_error_and_leaves_nothing(self, store, place, there):
        store.put_bytes(b"x", "a.json")
        (place / "b.json").mkdir()

        with pytest.raises(StoreError, match=r"b.json.*director"):
            store.put_bytes(b"new", "b.json")

        assert there() == ["a.json", "b.json"]
        assert names_in(place / "b.json") == []

    def test_a_file_in_place_of_the_directory_is_an_error(self, store, place, target):
        place.parent.mkdir(parents=True, exist_ok=True)
        place.write_bytes(b"mine")

        for use in (store.list_files, lambda: store.put_bytes(b"x", "a"), lambda: store.get("a", target)):
            with pytest.raises(StoreError):
                use()

        assert place.read_bytes() == b"mine"

    def test_tidy_deletes_only_old_partial_files(self, store, place, there):
        store.put_bytes(b"x", "a.json")
        names = {
            "old": f".b.db.part-{'0' * 16}",
            "young": f".c.db.part-{'1' * 16}",
            "foreign": ".d.db.part",
            "other": f".e.db.part-{'g' * 16}",
        }
        for kind, name in names.items():
            (place / name).write_bytes(b"half")
            os.utime(place / name, (1e9, 1e9) if kind != "young" else (1e9 + DAY_S, 1e9 + DAY_S))
        os.utime(place / "a.json", (1e9, 1e9))

        gone = store.tidy(DAY_S, 1e9 + DAY_S)

        assert gone == (names["old"],)
        assert there() == sorted([names["young"], names["foreign"], names["other"], "a.json"])

    def test_modification_times_are_those_of_the_files(self, store, place):
        store.put_bytes(b"x", "a.json")
        os.utime(place / "a.json", (1e9, 1e9))

        assert store.list_files() == (StoreEntry("a.json", 1, 1e9),)


@pytest.fixture
def place(tmp_path):
    """The store's directory, which is not there yet, nor is the one above it."""
    return tmp_path / "above" / "store"


@pytest.fixture
def there(place):
    return lambda: names_in(place) if place.exists() else []


class TestDirectory(Disks):
    @pytest.fixture
    def store(self, place):
        return DirectoryStore(place)


class TestHost(Disks):
    @pytest.fixture
    def store(self, place):
        return HostStore(local(), str(place), f"sftp://backup@vault{place}")


class TestHostAsRoot(Disks):
    @pytest.fixture
    def store(self, place):
        return HostStore(local(), str(place), f"n1:{place}", sudo=True)


class TestHostWithoutSha256sum(Contract):
    """A host without sha256sum, so uploads are downloaded and hashed locally."""

    @pytest.fixture
    def store(self, place):
        return HostStore(machine(Lacking("sha256sum")), str(place), "n1:/there")


class Lacking(HereAsRoot):
    """This machine, without one of its tools."""

    def __init__(self, tool):
        super().__init__()
        self.tool = tool

    def execute(self, argv, **how):
        return super().execute([word.replace(self.tool, "no-such-tool") for word in argv], **how)


class Broken(HereAsRoot):
    """This machine, where a script that holds a word does something else instead."""

    def __init__(self, word, instead):
        super().__init__()
        self.word, self.instead = word, instead

    def execute(self, argv, **how):
        return super().execute([self.instead if self.word in word else word for word in argv], **how)


@pytest.fixture
def source(tmp_path):
    path = tmp_path / "source"
    path.write_bytes(BIG)
    return path


def test_full_disk_is_reported_and_leaves_nothing(place, source, there):
    store = DirectoryStore(place)

    with small_disk(1_000_000), pytest.raises(StoreError, match=rf"a.db needs {len(BIG)} bytes, .* \d+ are free"):
        store.put(source, "a.db", digest(BIG))

    assert there() == []


def test_a_disk_that_is_full_on_another_machine_is_reported_and_nothing_is_left(place, source, there):
    store = HostStore(local(), str(place), "sftp://vault/store")

    with small_disk(1_000_000), pytest.raises(StoreError, match=rf"a.db \({len(BIG)} bytes\)"):
        store.put(source, "a.db", digest(BIG))

    assert there() == []


def test_full_disk_keeps_the_existing_file(place, source):
    store = DirectoryStore(place)
    store.put_bytes(b"old", "a.db")

    with small_disk(1_000_000), pytest.raises(StoreError):
        store.put(source, "a.db", digest(BIG))

    assert store.get_bytes("a.db") == b"old"


def test_a_full_disk_here_is_reported_when_a_file_is_fetched(place, source, tmp_path):
    store = DirectoryStore(place)
    store.put(source, "a.db", digest(BIG))

    with small_disk(1_000_000), pytest.raises(StoreError, match=r"target: File too large"):
        store.get("a.db", tmp_path / "target")

    assert not [p for p in tmp_path.iterdir() if "target" in p.name]


def test_a_directory_where_nobody_may_write_is_an_error():
    with pytest.raises(StoreError, match=r"^/proc/1/no-such: .*a.json"):
        DirectoryStore(Path("/proc/1/no-such")).put_bytes(b"x", "a.json")


def test_below_a_share_that_is_not_mounted_nothing_is_written(tmp_path):
    share = tmp_path / "my nas"
    share.mkdir()
    (tmp_path / "fstab").write_text(f"# nas\nproc /proc proc\nnas:/backups {tmp_path}/my\\040nas/ nfs noauto 0 0\n")
    store = DirectoryStore(share / "etcd", tmp_path / "fstab")

    with pytest.raises(StoreError, match=r"my nas is in /etc/fstab"):
        store.put_bytes(b"x", "a.json")

    assert names_in(share) == []


def test_what_is_mounted_and_what_fstab_does_not_name_is_written(place, tmp_path):
    (tmp_path / "fstab").write_text("LABEL=root / ext4\nnas:/b /mnt/other nfs\n/swap none swap sw 0 0\n\nshort\n")

    DirectoryStore(place, tmp_path / "fstab").put_bytes(b"x", "a.json")

    assert names_in(place) == ["a.json"]


def test_host_error_is_passed_on_with_a_hint(place):
    store = HostStore(machine(Broken("mkdir", "echo the disk is on fire >&2; exit 5")), str(place), "n1:/there")

    with pytest.raises(StoreError, match=r"^n1:/there: .*a.json \(1 bytes\): the disk is on fire") as caught:
        store.put_bytes(b"x", "a.json")

    assert re.search("node-1.*ls -ld ", caught.value.remedy)


def test_corrupted_upload_is_detected(place, there):
    store = HostStore(machine(Broken("set -C", 'cd "$1" && echo other > "$2"')), str(place), "n1:/there")
    place.mkdir(parents=True)

    with pytest.raises(StoreError, match="SHA-256"):
        store.put_bytes(b"x", "a.json")

    assert there() == []


class Lost(HereAsRoot):
    """The connection breaks at a command."""

    def __init__(self, word):
        super().__init__()
        self.word = word

    def execute(self, argv, **how):
        if any(self.word in word for word in argv):
            raise HostError("the connection broke", remedy="look at it")
        return super().execute(argv, **how)


def test_a_connection_that_breaks_is_the_hosts_error_and_the_half_written_file_is_removed(place, there):
    store = HostStore(machine(Lost("mv -f")), str(place), "n1:/there")

    with pytest.raises(HostError, match="the connection broke"):
        store.put_bytes(b"x", "a.json")

    assert there() == []


def test_a_file_that_could_not_be_removed_because_the_connection_is_gone_is_found_by_tidy(place):
    broken = HostStore(machine(Lost('rm -f -- "$@"')), str(place), "n1:/there")
    with pytest.raises(StoreError, match="SHA-256"):
        broken._put(b"x", 1, "a.json", digest(b"y"))

    gone = HostStore(local(), str(place), "n1:/there").tidy(0, 9e9)

    assert len(gone) == 1
    assert gone[0].startswith(".a.json.part-")


def test_a_host_without_df_does_not_report_its_space(place):
    assert HostStore(machine(Lacking("df -P")), str(place), "n1:/there").free_bytes() is None


# ---- destination URLs ---------------------------------------------------------------------------------------


class Asked:
    """Makes hosts, and remembers for whom."""

    def __init__(self):
        self.names = []

    def __call__(self, name):
        self.names.append(name)
        return local()


@pytest.mark.parametrize(
    ("text", "url"),
    [
        ("/var/backups", "/var/backups"),
        ("/var/backups/", "/var/backups"),
        ("file:///var/back%20ups", "/var/back ups"),
        ("file://localhost/var", "/var"),
        ("./n1:x", "{here}/n1:x"),
        ("backups", "{here}/backups"),
        ("~/backups", "{home}/backups"),
    ],
)
def test_directory_urls(tmp_path, monkeypatch, text, url):
    monkeypatch.chdir(tmp_path)

    store = open_store(text, resolve_host=None)

    assert isinstance(store, DirectoryStore)
    assert store.url == url.format(here=tmp_path, home=Path.home())


@pytest.mark.parametrize(
    ("text", "asked", "directory", "sudo"),
    [
        ("sftp://vault/srv/backups", "sftp://vault", "/srv/backups", False),
        ("sftp://me@vault:2222/srv/two%20words/", "sftp://me@vault:2222", "/srv/two words", False),
        ("sftp://vault/~/backups", "sftp://vault", "./backups", False),
        ("sftp://[::1]:22/srv", "sftp://[::1]:22", "/srv", False),
        ("node:/var/backups", "node", "/var/backups", True),
        ("n1.example.org:/var/backups", "n1.example.org", "/var/backups", True),
    ],
)
def test_host_urls(text, asked, directory, sudo):
    host = Asked()

    store = open_store(text, resolve_host=host)
    chosen = store.chosen if isinstance(store, AccountStore) else store

    assert isinstance(chosen, HostStore)
    assert (host.names, chosen._directory, chosen._sudo, store.url) == ([asked], directory, sudo, text)


@pytest.mark.parametrize("text", ["s3://b", "s3://b/p/", "gs://b/p", "az://c/p", "abfs://c@acc.dfs.core.windows.net/p"])
def test_object_store_urls(text):
    store = open_store(text, resolve_host=None)

    assert isinstance(store, ObjectStore)
    assert store.url == text


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "empty"),
        ("  ", "empty"),
        ("a\nb", "control characters"),
        ("ftp://h/d", "type ftp://"),
        ("https://h/d", "type https://"),
        ("file://other/d", "local directory"),
        ("file:///", "local directory"),
        ("sftp://vault", "directory"),
        ("sftp://vault/", "directory"),
        ("sftp://vault/~", "directory"),
        ("~no-such-user/backups", "home directory"),
        ("sftp:///srv", "host"),
        ("sftp://vault:0/srv", "port"),
        ("sftp://vault:ssh/srv", "port"),
        ("sftp://vault/srv", "another machine"),
        ("n1:/srv", "another machine"),
        ("n1:srv", "NODE:/DIR"),
        ("n1:/", "NODE:/DIR"),
        ("s3:///p", "bucket"),
        ("s3://b/p?colour=red", ": colour"),
        ("gs://b/p?region=x", ": region"),
        ("az://c/p?profile=x", ": profile"),
        ("s3://b/p?allow_http=yes", "true or false"),
        ("s3://b?endpoint=minio:9000", "not a URL"),
        ("s3://b?endpoint=https://[::1", "not a URL"),
        ("s3://b?ca=/no/such/file", "No such file"),
    ],
)
def test_invalid_url_is_refused_with_a_hint(text, said):
    with pytest.raises(BadUsage, match=said) as caught:
        open_store(text, resolve_host=None)

    assert caught.value.remedy


@pytest.mark.parametrize(
    "text",
    [
        "s3://key:hunter2@b/p",
        "s3://hunter2@b/p",
        "gs://hunter2@b/p",
        "az://c:hunter2@acc/p",
        "sftp://me:hunter2@vault/srv",
        "s3://b/p?secret_access_key=hunter2",
        "s3://b/p?endpoint=https://me:hunter2@minio",
        "s3://b/p?endpoint=https://me:hunter2@minio&allow_http=1",
        "s3:///p?endpoint=https://me:hunter2@minio",
        "s3://b/p?endpoint=https://me:hunter2#@minio",
    ],
)
def test_credentials_in_a_destination_are_refused_and_not_repeated(text):
    with pytest.raises(BadUsage) as caught:
        open_store(text, resolve_host=Asked())

    assert "hunter2" not in f"{caught.value} {caught.value.remedy}"


@pytest.mark.parametrize("endpoint", ["http://minio:9000", "http://10.0.0.1", "http://127.0.0.1.example.org"])
def test_plain_http_needs_allow_http(endpoint, monkeypatch):
    with pytest.raises(BadUsage, match="TLS"):
        open_store(f"s3://b/p?endpoint={endpoint}", resolve_host=None)
    assert open_store(f"s3://b/p?endpoint={endpoint}&allow_http=true", resolve_host=None)

    monkeypatch.setenv("AWS_ENDPOINT_URL", endpoint)
    with pytest.raises(BadUsage, match="TLS"):
        open_store("s3://b/p", resolve_host=None)


def test_endpoint_variable_counts_while_another_thread_opens_a_bucket(monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "not-a-url")

    with ThreadPoolExecutor(1) as pool, _unset("AWS_ENDPOINT_URL_S3"):
        creation = pool.submit(ObjectStore, "s3://b/p")
        wait([creation], timeout=0.1)

    with pytest.raises(BadUsage, match="not a URL"):
        creation.result()


@pytest.mark.parametrize("endpoint", ["http://localhost:1", "http://127.0.0.1", "http://[::1]:9", "https://minio"])
def test_loopback_needs_no_tls(endpoint):
    assert open_store(f"s3://b/p?endpoint={endpoint}", resolve_host=None)


@pytest.mark.parametrize(
    ("text", "where", "name"),
    [
        ("/srv/a.db", "/srv", "a.db"),
        ("/a.db", "/", "a.db"),
        ("a.db", ".", "a.db"),
        ("back/ups/a.db", "back/ups", "a.db"),
        ("n1:/a.db", "n1:/", "a.db"),
        ("n1:/srv/a.db", "n1:/srv", "a.db"),
        ("sftp://me@h/srv/a.db", "sftp://me@h/srv", "a.db"),
        ("s3://b/a.db.zst.age?region=x", "s3://b?region=x", "a.db.zst.age"),
        ("s3://b/p/a.db?endpoint=https://m/", "s3://b/p?endpoint=https://m/", "a.db"),
    ],
)
def test_a_stored_file_is_named_by_its_store_and_its_name(text, where, name):
    assert split_file(text) == (where, name)


@pytest.mark.parametrize("text", ["", "/", "/srv/", "/srv/.hidden", "s3://b", "s3://b/", "sftp://h/srv/"])
def test_url_without_a_file_name_is_refused(text):
    with pytest.raises(BadUsage, match="file name"):
        split_file(text)


def test_parts_are_known_by_their_name_only():
    assert stores.is_leftover(StoreEntry(stores.part_name("a.db"), 1, 0.0), 1, 2)
    assert not stores.is_leftover(StoreEntry(stores.part_name("a.db"), 1, 1.5), 1, 2)
    assert not stores.is_leftover(StoreEntry("a.db", 1, 0.0), 1, 2)


@pytest.mark.parametrize("scheme", ["file://", "FILE://localhost"])
def test_a_directory_is_missing_under_the_name_that_its_store_has(tmp_path, scheme):
    url = f"{scheme}{tmp_path}/my%20backups"
    assert missing_directory(url) == tmp_path / "my backups"
    open_store(url, resolve_host=None).put_bytes(b"x", "x.json")
    assert (tmp_path / "my backups").is_dir()
    assert missing_directory(url) is None

"""Read the URL of a backup destination, and open the store behind it."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import cast
from urllib.parse import SplitResult, unquote, urlsplit

from orchestrator.cluster.stores import Store
from orchestrator.engine.host import Host
from orchestrator.errors import BadUsage
from orchestrator.local.paths import exists
from orchestrator.maintenance.backups.store.destinations.base import is_plain
from orchestrator.maintenance.backups.store.destinations.directory import DirectoryStore
from orchestrator.maintenance.backups.store.destinations.host import HostStore
from orchestrator.maintenance.backups.store.destinations.object_errors import CREDENTIALS
from orchestrator.maintenance.backups.store.destinations.object_store import ObjectStore
from orchestrator.maintenance.backups.store.destinations.sftp import AccountStore
from orchestrator.maintenance.backups.store.records import DATA_SUFFIX

#: Returns the host for `sftp://[USER@]HOST[:PORT]` or for a node's name.
HostResolver = Callable[[str], Host]

_OBJECT_STORES = ("s3", "gs", "az", "abfs")
_SCHEME = re.compile(r"([a-z][a-z0-9+.-]*)://", re.IGNORECASE)
_ON_A_NODE = re.compile(r"(?P<node>[A-Za-z0-9](?:[A-Za-z0-9.-]*[A-Za-z0-9])?):(?P<path>.*)", re.DOTALL)
_HOST_AND_PORT = re.compile(r"(\[[^\]]+\]|[^:]+)(:[0-9]+)?")
_SFTP_FORM = "sftp://[USER@]HOST[:PORT]/DIR"
_FORMS = (
    f"use a directory, file:///DIR, {_SFTP_FORM}, NODE:/DIR,"
    " s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or abfs://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX"
)


@dataclass(frozen=True, slots=True)
class Destination:
    url: str  # the directory, for `open_store`
    file: str  # the name of a single plain file; "" for a directory of backups


def parse_destination(text: str) -> Destination:
    """Parse a destination. One that ends in `.db` is a single plain file that etcdutl can restore."""
    return Destination(*split_file(text)) if text.endswith(DATA_SUFFIX) else Destination(text, file="")


def open_store(url: str, *, resolve_host: HostResolver | None) -> Store:
    """Open the store of a URL; `_FORMS` lists the forms. Nothing is connected before the first use.

    With `resolve_host=None`, SFTP and NODE:/DIR destinations are refused. `sftp://HOST/~/DIR` is in the home directory.
    """
    if not url.strip() or "\0" in url or "\n" in url:
        raise BadUsage("the destination is empty or contains control characters", remedy=_FORMS)
    if match := _SCHEME.match(url):
        scheme = match[1].lower()
        _check_no_credentials(url, scheme)
        _check_syntax(url)
        if scheme in _OBJECT_STORES:
            return ObjectStore(url)
        if scheme == "file":
            return DirectoryStore(_file_url_path(url))
        if scheme == "sftp":
            return _sftp_store(url, resolve_host)
        raise BadUsage(f"unknown destination type {scheme}://", remedy=_FORMS)
    if match := match_node_path(url):
        node = match["node"]
        path = match["path"]
        has_one_leading_slash = path.startswith("/") and not path.startswith("//")
        if not has_one_leading_slash or path == "/":
            raise BadUsage(
                f"{url} is not a valid NODE:/DIR or URL",
                remedy=f"use {node}:/DIR for a directory on node {node}, or ./{url} for a local one",
            )
        return HostStore(_find_host(resolve_host, node, url), path, url, sudo=True)
    return DirectoryStore(_local_path(url))


def validate_destination(text: str) -> None:
    """Raise BadUsage if a destination is invalid. Connect to nothing."""
    unused_host = cast("Host", None)  # a store does not touch its host until it is read or written
    open_store(parse_destination(text).url, resolve_host=lambda _: unused_host)


def match_node_path(text: str) -> re.Match[str] | None:
    """Match `NODE:PATH`; the groups are `node` and `path`."""
    is_local_path = text.startswith(("/", ".", "~"))
    if is_local_path or _SCHEME.match(text):
        return None
    return _ON_A_NODE.fullmatch(text)


def is_remote_file(text: str) -> bool:
    """Check whether a text refers to a remote file, such as `cp-1:/opt/backup/etcd.db`."""
    match = match_node_path(text)
    return bool(_SCHEME.match(text) or (match and match["path"].startswith("/")))


def missing_directory(text: str) -> Path | None:
    """Return a destination's local directory, if it does not exist. None for a single file or a remote destination."""
    if parse_destination(text).file:
        return None
    if text.lower().startswith("file://"):
        _check_syntax(text)
        path = _file_url_path(text)
    elif is_remote_file(text):
        return None
    else:
        path = _local_path(text)
    return None if exists(path) else path


def split_file(text: str) -> tuple[str, str]:
    """Split the URL of a file into the URL of its store and the file name."""
    path, query = _split_query(text)
    directory, slash, name = path.rpartition("/")
    has_no_path = directory.endswith(":/")  # as in `s3://etcd.db`, where the name is the bucket
    if not is_plain(name) or has_no_path:
        raise BadUsage(f"{text} has no file name", remedy="use DESTINATION/NAME.db")
    if not slash:
        return ".", name
    if not directory or directory.endswith(":"):  # the root directory, as in `/etcd.db` or `cp-1:/etcd.db`
        directory += "/"
    return directory + query, name


def join_url(url: str, name: str) -> str:
    """Append a name to the path of a destination, before any query."""
    path, query = _split_query(url)
    return f"{path.rstrip('/')}/{name}{query}"


def _split_query(text: str) -> tuple[str, str]:
    """Split a URL before its `?`. In a plain path, `?` is an ordinary character."""
    if not _SCHEME.match(text):
        return text, ""
    path, question_mark, query = text.partition("?")
    return path, question_mark + query


def _check_no_credentials(url: str, scheme: str) -> None:
    """Raise BadUsage if a URL has a password in it. The error does not repeat the password."""
    if _has_credentials(url, scheme):
        remedies = CREDENTIALS | {"sftp": "use an SSH key, or an agent", "abfs": CREDENTIALS["az"]}
        raise BadUsage(
            f"a destination must not contain credentials, but this {scheme}:// URL has some before the @",
            remedy=f"remove them, and {remedies.get(scheme, CREDENTIALS['s3'])}",
        )


def _has_credentials(url: str, scheme: str) -> bool:
    authority, _, path = url.partition("://")[2].partition("/")
    if "@" in authority:
        has_password = ":" in authority.rpartition("@")[0]
        allows_user = scheme in ("sftp", "az", "abfs")  # Azure has the container before the `@`
        return has_password or not allows_user
    # A slash in a password, as in `s3://KEY:ab/cd@bucket`, moves the `@` into the path.
    may_have_password = ":" in authority.partition("?")[0] and "@" in path
    colon_is_part_of_address = scheme == "sftp" and bool(_HOST_AND_PORT.fullmatch(authority))  # `sftp://host:22/a@b`
    return may_have_password and not colon_is_part_of_address


def _check_syntax(url: str) -> None:
    try:
        urlsplit(url)
    except ValueError:  # its message may quote a password
        raise BadUsage("the destination URL has an invalid host or bucket name", remedy=_FORMS) from None


def _local_path(text: str) -> Path:
    try:
        return Path(text).expanduser()
    except RuntimeError:  # as for `~backups`, if there is no such user
        raise BadUsage(f"cannot find the home directory in {text}", remedy="use an absolute path") from None


def _file_url_path(url: str) -> Path:
    parts = urlsplit(url)
    is_local_directory = parts.netloc in ("", "localhost") and bool(parts.path.strip("/"))
    if not is_local_directory or _has_query_or_fragment(parts):
        raise BadUsage(f"{url} is not a local directory", remedy="use file:///DIR, or just the directory")
    return Path(unquote(parts.path))


def _sftp_store(url: str, resolve_host: HostResolver | None) -> Store:
    parts = urlsplit(url)
    path = unquote(parts.path)
    is_in_home = path == "/~" or path.startswith("/~/")
    directory = f".{path.removeprefix('/~')}" if is_in_home else path
    has_host_and_directory = bool(parts.hostname and directory.strip("/."))
    if not has_host_and_directory or _has_query_or_fragment(parts):
        raise BadUsage(f"{url} needs a host and a directory", remedy=f"use {_SFTP_FORM}")
    if not _has_valid_port(parts):
        raise BadUsage(f"{url} has an invalid port", remedy=f"use {_SFTP_FORM}")
    return AccountStore(_find_host(resolve_host, f"sftp://{parts.netloc}", url), directory, url)


def _has_query_or_fragment(parts: SplitResult) -> bool:
    return bool(parts.query or parts.fragment)


def _has_valid_port(parts: SplitResult) -> bool:
    try:
        return parts.port != 0
    except ValueError:  # not a number, or out of range
        return False


def _find_host(resolve_host: HostResolver | None, name: str, url: str) -> Host:
    if resolve_host is None:
        raise BadUsage(f"{url} is on another machine, which cannot be reached from here", remedy=_FORMS)
    return resolve_host(name)

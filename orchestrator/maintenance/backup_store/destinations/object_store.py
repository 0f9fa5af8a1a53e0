"""Backups in an object store: S3 and compatible ones, Google Cloud Storage, Azure Blob Storage.

obstore is used directly. Its file system for fsspec completes the upload of a file whose writer failed half-way, and
holds a downloaded file in memory.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import threading
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl, urlsplit

import obstore
from obstore.exceptions import BaseError
from obstore.store import from_url

from orchestrator.addresses import is_loopback
from orchestrator.cluster.stores import RECORD_BYTES, StoreEntry
from orchestrator.errors import BadUsage, StoreError
from orchestrator.maintenance.backup_store.destinations.base import StoreBase, read_pieces, save

if TYPE_CHECKING:
    from obstore import GetOptions, ObjectMeta
    from obstore.store import ClientConfig
    from obstore.store import ObjectStore as Bucket

#: For uploads and downloads. S3 accepts up to 10,000 parts, each at least 5 MiB except the last.
#: Source: Amazon S3 User Guide, "Amazon S3 multipart upload limits".
PART_BYTES = 8 << 20
PARALLEL_UPLOADS = 4
#: Metadata requests have a short timeout, so that a dead server is noticed before an upload. Transfers have a long one.
CONNECT_S = 5
METADATA_S = 12
TRANSFER_S = 120
#: Few until the server has responded, so that a wrong address fails quickly. Then enough for a burst of 503s.
FIRST_RETRIES, RETRIES = 2, 8
#: No retry starts later than this.
RETRY_S = 20

#: Cloud -> the query parameters that its URLs may have.
_SETTINGS = {
    "s3": ("endpoint", "region", "allow_http", "ca"),
    "gs": ("endpoint", "allow_http", "ca"),
    "az": ("endpoint", "allow_http", "ca"),
}
#: Cloud -> obstore's setting for the endpoint.
_ENDPOINT_SETTING = {"s3": "endpoint", "gs": "base_url", "az": "endpoint"}
#: Cloud -> the environment variables from which obstore reads the endpoint.
_ENDPOINT_VARIABLES = {
    "s3": ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"),
    "gs": ("GOOGLE_BASE_URL",),
    "az": ("AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"),
}
#: In obstore this variable overrides any setting. Source: arrow-rs-object-store 0.14, `AmazonS3Builder::build`.
_OVERRIDING_VARIABLE = "AWS_ENDPOINT_URL_S3"
_environment_lock = threading.Lock()
#: Cloud -> the hint for missing or rejected credentials.
CREDENTIALS = {
    "s3": "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment, and AWS_REGION if needed",
    "gs": "set GOOGLE_APPLICATION_CREDENTIALS to the path of a service account key file",
    "az": "set AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY in the environment",
}
#: Without credentials in the environment, obstore asks the metadata service of the cloud. Its errors then have one of
#: these in them. Source: obstore 0.12: EC2, ECS and EKS, Google's, Azure's.
_METADATA_SERVICE_ERRORS = (
    "/latest/api/token",
    "/latest/meta-data",
    "//169.254.",
    "/computeMetadata/",
    "/metadata/identity",
    "MissingAccount",
    "Account must be specified",
)
_GENERIC_HINT = "fix the problem that the object store reports, and try again"
_REJECTED = " rejected the request: "
#: The error codes and messages of stores without `x-amz-checksum-*`. Source: Alos-no/Cloudflare.NET#43, for R2.
_CHECKSUM_REJECTED = re.compile(r"^NotImplemented|^\w+: .*x-amz-(sdk-)?checksum", re.IGNORECASE)
#: Text in the error of a broken connection -> what it means. The first match counts.
_CONNECTION_ERRORS = {
    "dns error": "unknown host name",
    "Connection refused": "connection refused",
    "TimedOut": "timed out",
    "timed out": "timed out",
    "unreachable": "no route to host",
    "error sending request": "connection lost",
}


class ObjectStore(StoreBase):
    """A prefix of a bucket. Credentials come from the environment variables that the cloud's own tools read.

    The URL is `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or
    `abfs://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX`, with any of `?endpoint=URL`, `&region=NAME`, `&ca=FILE`
    (an additional trusted CA, in PEM) and `&allow_http=true`.
    """

    def __init__(self, url: str) -> None:
        super().__init__(url)
        parts = urlsplit(url)
        self._cloud = "az" if parts.scheme == "abfs" else parts.scheme
        if not parts.netloc or parts.fragment:
            raise BadUsage(f"{_without_query(url)} has no bucket name", remedy=f"use {parts.scheme}://BUCKET/PREFIX")
        self._prefix = f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"
        self._settings = _parse_settings(url, self._cloud, parts.query)
        self._endpoint = self._settings.get("endpoint") or _endpoint_from_environment(self._cloud)
        if self._endpoint:
            _check_endpoint(url, self._endpoint, self._settings)
        self._unencrypted = urlsplit(self._endpoint).scheme == "http"
        self._certificates = _read_ca_file(self._settings)
        self._buckets: dict[tuple[int, int, bool], Bucket] = {}  # by timeout, retries and use of checksums
        self._has_responded = False
        # A bucket with Object Lock refuses uploads without a checksum. Source: Amazon S3 API, PutObject.
        self._sends_checksums = self._cloud == "s3"

    def get(self, name: str, target: Path, *, limit_bytes: int | None = None) -> None:
        save(self._pieces(name, limit_bytes), target)

    def get_bytes(self, name: str, limit_bytes: int = RECORD_BYTES) -> bytes:
        return b"".join(self._pieces(name, limit_bytes))

    def tidy(self, older_than_s: float, now: float) -> tuple[str, ...]:
        """Delete nothing: unfinished uploads are not visible as objects.

        The store keeps the parts of an unfinished upload, and charges for them, until a lifecycle rule deletes them.
        Source: Amazon S3 User Guide, "Configuring a bucket lifecycle configuration to delete incomplete multipart
        uploads".
        """
        return ()

    def _files(self) -> Iterable[StoreEntry]:
        with self._as_store_error("cannot list files"):
            objects = obstore.list_with_delimiter(self._bucket(METADATA_S))["objects"]
        self._has_responded = True
        return [StoreEntry(o["path"], o["size"], o["last_modified"].timestamp()) for o in objects]

    def _put(self, source: Path | bytes, size_bytes: int, name: str, sha256: str) -> None:
        """Upload a file, and download it again. If it differs, it is deleted."""
        try:
            self._upload(source, name)
        except StoreError as err:
            if not self._sends_checksums or not _CHECKSUM_REJECTED.search(str(err).rpartition(_REJECTED)[2]):
                raise
            self._sends_checksums = False
            self._upload(source, name)
        digest = hashlib.sha256()
        for piece in self._pieces(name, limit_bytes=None):
            digest.update(piece)
        if digest.hexdigest() != sha256:
            self.remove(name)
        self._verify_checksum(name, digest.hexdigest(), sha256)  # raises on a mismatch

    def _upload(self, source: Path | bytes, name: str) -> None:
        # Source: Amazon S3 User Guide, "Uploading and copying objects using multipart upload": the object appears when
        # the upload is completed. obstore aborts the upload when the iterator of its parts fails.
        if isinstance(source, bytes):  # small content, so one request with the short timeout
            with self._as_store_error(f"cannot write {name}"):
                obstore.put(self._bucket(METADATA_S), name, source, use_multipart=False)
        else:
            self._head(name)  # fails now if the server is down
            # An iterator, not a path: this thread reads each part, and can be interrupted there.
            parts = read_pieces(source, PART_BYTES)
            with self._as_store_error(f"cannot write {name}"), contextlib.closing(parts):
                obstore.put(
                    self._bucket(TRANSFER_S), name, parts, chunk_size=PART_BYTES, max_concurrency=PARALLEL_UPLOADS
                )

    def _remove(self, names: Sequence[str]) -> None:
        for name in names:
            with self._as_store_error(f"cannot remove {name}"), contextlib.suppress(FileNotFoundError):
                obstore.delete(self._bucket(METADATA_S), name)

    def _head(self, name: str) -> ObjectMeta | None:
        meta = None
        with self._as_store_error(f"cannot look up {name}"), contextlib.suppress(FileNotFoundError):
            meta = obstore.head(self._bucket(METADATA_S), name)
        self._has_responded = True
        return meta

    def _pieces(self, name: str, limit_bytes: int | None) -> Generator[bytes, None, None]:
        """Download an object in parts, one request each, so that the timeout does not depend on the file size."""
        meta = self._head(self._validate_name(name))
        if meta is None:
            raise self._missing(name)
        self._check_size(name, meta["size"], limit_bytes)
        for start in range(0, meta["size"], PART_BYTES):
            end = min(start + PART_BYTES, meta["size"])
            with self._as_store_error(f"cannot read {name}"):
                options: GetOptions = {"range": (start, end)}
                if meta["e_tag"]:
                    options["if_match"] = meta["e_tag"]  # fails if the object was replaced in the meantime
                piece = bytes(obstore.get(self._bucket(TRANSFER_S), name, options=options).bytes())
            if len(piece) != end - start:
                raise StoreError(f"{self.url}: {name} was truncated at byte {start + len(piece)}", remedy="try again")
            yield piece

    def _bucket(self, timeout_s: int) -> Bucket:
        retries = RETRIES if self._has_responded else FIRST_RETRIES
        key = (timeout_s, retries, self._sends_checksums)
        if key not in self._buckets:
            with self._as_store_error("cannot open the store"):
                self._buckets[key] = self._open(timeout_s, retries)
        return self._buckets[key]

    def _open(self, timeout_s: int, retries: int) -> Bucket:
        client: ClientConfig = {
            "connect_timeout": timedelta(seconds=CONNECT_S),
            "timeout": timedelta(seconds=timeout_s),
            "allow_http": self._unencrypted,
        }
        if self._certificates:
            client["root_certificate"] = self._certificates
        backoff = {"init_backoff": timedelta(milliseconds=200), "max_backoff": timedelta(seconds=2), "base": 2}
        retry: Any = {"max_retries": retries, "retry_timeout": timedelta(seconds=RETRY_S), "backoff": backoff}
        config: Any = {"region": self._settings["region"]} if "region" in self._settings else {}
        if self._endpoint:
            config[_ENDPOINT_SETTING[self._cloud]] = self._endpoint
        if self._cloud == "s3":
            config["disable_bulk_delete"] = True  # some stores lack it, and files are deleted one by one anyway
        if self._sends_checksums:
            config["checksum_algorithm"] = "sha256"
        with _unset(_OVERRIDING_VARIABLE):  # so that `?endpoint=` takes precedence
            return from_url(self._prefix, config=config, client_options=client, retry_config=retry)

    @contextlib.contextmanager
    def _as_store_error(self, problem: str) -> Iterator[None]:
        """Turn obstore's multi-page errors into one-line StoreErrors."""
        try:
            yield
        except (BaseError, FileNotFoundError, ValueError) as err:
            why, remedy = explain(str(err), self._cloud)
            raise StoreError(f"{self.url}: {problem}: {why}", remedy=remedy) from None


def _endpoint_from_environment(cloud: str) -> str:
    with _environment_lock:  # another thread may be in `_unset`
        values = [os.environ.get(name) for name in _ENDPOINT_VARIABLES[cloud]]
    return next(filter(None, values), "")


@contextlib.contextmanager
def _unset(variable: str) -> Iterator[None]:
    with _environment_lock:
        value = os.environ.pop(variable, None)
        try:
            yield
        finally:
            if value is not None:
                os.environ[variable] = value


def explain(text: str, cloud: str) -> tuple[str, str]:
    """Return why a request failed, in one line without secrets, and a hint."""
    summary, _, details = text.partition("\n\nDebug source:")
    origin = re.search(r"https?://[^/\s?\")]+", summary)
    server = origin[0] if origin else "the store"
    code = _xml_text(summary, "Code")
    message = _xml_text(summary, "Message")
    if code in ("NoSuchBucket", "ContainerNotFound") or "bucket does not exist" in summary:
        kind = "container" if cloud == "az" else "bucket"
        return f"{kind} not found at {server}", f"create the {kind}, or correct its name"
    if any(mark in text for mark in _METADATA_SERVICE_ERRORS):
        return "no credentials found in the environment or the instance metadata", CREDENTIALS[cloud]
    if code:
        remedy = CREDENTIALS[cloud] if re.search(r"AccessKey|Signature|Token|Denied|Auth|User", code) else _GENERIC_HINT
        return f"{server}{_REJECTED}{code}: {' '.join(message.split())[:200]}", remedy
    if status := re.search(r"\b(401 Unauthorized|403 Forbidden)\b", summary):
        return (
            f"{server}{_REJECTED}{status[1]}",
            f"check the credentials and their permissions: {CREDENTIALS[cloud]}",
        )
    if why := _connection_problem(summary, details):
        return f"cannot connect to {server}: {why}", f"check the endpoint and the network: curl -v {server}"
    without_queries = re.sub(r"\?\S*", "", " ".join(summary.split()))  # a URL's query may contain a signature
    return without_queries[:256], _GENERIC_HINT


def _connection_problem(summary: str, details: str) -> str:
    if match := re.search(r"InvalidCertificate\(\s*(\w+)", details):
        return f"its certificate is not trusted ({match[1]}); add ca=FILE to the URL to trust its CA"
    for phrase, meaning in _CONNECTION_ERRORS.items():
        if phrase in details or phrase in summary:
            return meaning
    return ""


def _xml_text(xml: str, name: str) -> str:
    match = re.search(rf"<{name}>([^<]*)</{name}>", xml)
    return match[1] if match else ""


def _without_query(url: str) -> str:
    """Return a URL for an error message. Until its settings are validated, they may contain a password."""
    return url.partition("?")[0]


def _parse_settings(url: str, cloud: str, query: str) -> dict[str, str]:
    settings = dict(parse_qsl(query, keep_blank_values=True))
    if unknown := sorted(set(settings) - set(_SETTINGS[cloud])):
        raise BadUsage(
            f"{_without_query(url)} has unknown settings: {', '.join(unknown)}",
            remedy=f"use only {', '.join(_SETTINGS[cloud])}; credentials belong in the environment",
        )
    if settings.get("allow_http", "true") not in ("true", "false"):
        raise BadUsage(f"{_without_query(url)}: allow_http must be true or false", remedy="use allow_http=true")
    return settings


def _check_endpoint(url: str, endpoint: str, settings: Mapping[str, str]) -> None:
    """Raise BadUsage for an invalid endpoint, and for HTTP to a non-loopback address without `allow_http=true`."""
    remedy = "use endpoint=https://HOST:PORT"
    try:
        parts = urlsplit(endpoint)
    except ValueError:  # its message may quote a password
        raise BadUsage("the object store's endpoint is not a URL", remedy=remedy) from None
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise BadUsage("the object store's endpoint is not a URL", remedy=remedy)
    if parts.username or parts.password or parts.query:
        raise BadUsage("the object store's endpoint must not contain credentials", remedy=remedy)
    if parts.scheme == "http" and settings.get("allow_http") != "true" and not is_loopback(parts.hostname):
        raise BadUsage(
            f"{url}: backups would be sent to {parts.hostname} without TLS",
            remedy="use an https:// endpoint, or add allow_http=true to the destination",
        )


def _read_ca_file(settings: Mapping[str, str]) -> bytes:
    if "ca" not in settings:
        return b""
    try:
        return Path(settings["ca"]).read_bytes()
    except OSError as err:
        raise BadUsage(
            f"cannot read the CA file {settings['ca']}: {err.strerror}", remedy="set ca= to a PEM file"
        ) from err

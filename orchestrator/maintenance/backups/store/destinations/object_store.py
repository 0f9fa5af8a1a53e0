"""Backups in an object store: S3 and compatible ones, Google Cloud Storage, Azure Blob Storage.

obstore is used directly. Its file system for fsspec completes the upload of a file whose writer failed half-way, and
holds a downloaded file in memory.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shlex
import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl, unquote, urlsplit

import obstore
from obstore.exceptions import BaseError
from obstore.store import from_url

from orchestrator.cluster.stores import RECORD_BYTES, StoreEntry
from orchestrator.errors import BadUsage, StoreError
from orchestrator.formats.addresses import is_loopback
from orchestrator.maintenance.backups.store.destinations import object_errors
from orchestrator.maintenance.backups.store.destinations.base import StoreBase, read_pieces, save
from orchestrator.maintenance.backups.store.destinations.object_errors import Action, Failure
lazy from orchestrator.maintenance.backups.store.destinations.aws import AwsProfile
lazy from orchestrator.transport import web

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
    "s3": ("endpoint", "region", "profile", "allow_http", "ca"),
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
#: In obstore, these variables override an endpoint, and turn on checksums that we have turned off.
#: Source: arrow-rs-object-store 0.14, `AmazonS3Builder::build`.
_OVERRIDING_VARIABLES = ("AWS_ENDPOINT_URL_S3", "AWS_CHECKSUM_ALGORITHM")
_environment_lock = threading.Lock()


@dataclass(frozen=True, slots=True)
class _Mode:
    """The settings of requests that change with the store's responses."""

    retries: int
    region: str
    sends_checksums: bool


class ObjectStore(StoreBase):
    """A prefix of a bucket. docs/reference/object-stores.md describes its settings and credentials.

    The URL is `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or
    `abfs://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX`, with settings in its query.
    """

    def __init__(self, url: str) -> None:
        super().__init__(url)
        parts = urlsplit(url)
        self._cloud = "az" if parts.scheme == "abfs" else parts.scheme
        if not parts.netloc or parts.fragment:
            raise BadUsage(f"{_without_query(url)} has no bucket name", remedy=f"use {parts.scheme}://BUCKET/PREFIX")
        self._prefix = f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"
        self._settings = _parse_settings(url, self._cloud, parts.query)
        self._given_endpoint = self._settings.get("endpoint") or _endpoint_from_environment(self._cloud)
        if self._given_endpoint:
            _check_endpoint(url, self._given_endpoint, self._settings)
        self._certificates = _read_ca_file(self._settings)
        self._buckets: dict[tuple[int, _Mode], Bucket] = {}  # by timeout and mode
        self._working_mode: _Mode | None = None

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
        with self._as_store_error("list"):
            objects = self._send(METADATA_S, obstore.list_with_delimiter)["objects"]
        return [StoreEntry(o["path"], o["size"], o["last_modified"].timestamp()) for o in objects]

    def _put(self, source: Path | bytes, size_bytes: int, name: str, sha256: str) -> None:
        """Upload a file, and download it again. If it differs, it is deleted."""
        is_record = isinstance(source, bytes)
        with self._as_store_error("write", name):
            if not is_record:
                self._check_server(name)
            self._send(
                METADATA_S if is_record else TRANSFER_S, lambda bucket: _upload(bucket, source, size_bytes, name)
            )
        digest = hashlib.sha256()
        with _noting(f"{name} was uploaded, but an upload counts only after it has been read back"):
            for piece in self._pieces(name, limit_bytes=None):
                digest.update(piece)
        if digest.hexdigest() != sha256:
            with _noting(f"{name} was corrupted during the upload"):
                self.remove(name)
        self._verify_checksum(name, digest.hexdigest(), sha256)  # raises on a mismatch

    def _check_server(self, name: str) -> None:
        """Fail quickly if the server is down. Any response will do: without s3:ListBucket, a missing file gets 403."""
        try:
            self._send(METADATA_S, lambda bucket: obstore.head(bucket, name))
        except (BaseError, FileNotFoundError) as err:
            if not object_errors.parse(str(err)).status:
                raise

    def _remove(self, names: Sequence[str]) -> None:
        for name in names:
            with self._as_store_error("remove", name), _unless_missing():
                self._send(METADATA_S, partial(obstore.delete, paths=name))

    def _head(self, name: str) -> ObjectMeta | None:
        meta = None
        with self._as_store_error("read", name), _unless_missing():
            try:
                meta = self._send(METADATA_S, lambda bucket: obstore.head(bucket, name))
            except (BaseError, FileNotFoundError) as err:
                if object_errors.parse(str(err)).status not in range(400, 500):
                    raise
                # The response to HEAD has no body. That to GET says what is wrong; an object's content is not read.
                meta = self._send(METADATA_S, lambda bucket: obstore.get(bucket, name)).meta
        return meta

    def _pieces(self, name: str, limit_bytes: int | None) -> Generator[bytes]:
        """Download an object in parts, one request each, so that the timeout does not depend on the file size."""
        meta = self._head(self._validate_name(name))
        if meta is None:
            raise self._missing(name)
        self._check_size(name, meta["size"], limit_bytes)
        for start in range(0, meta["size"], PART_BYTES):
            end = min(start + PART_BYTES, meta["size"])
            options: GetOptions = {"range": (start, end)}
            if meta["e_tag"]:
                options["if_match"] = meta["e_tag"]  # fails if the object was replaced in the meantime
            with self._as_store_error("read", name):
                piece = bytes(self._send(TRANSFER_S, partial(obstore.get, path=name, options=options)).bytes())
            if len(piece) != end - start:
                raise StoreError(f"{self.url}: {name} was truncated at byte {start + len(piece)}", remedy="try again")
            yield piece

    def _send[T](self, timeout_s: int, request: Callable[[Bucket], T]) -> T:
        """Send a request. Repeat it as long as its error suggests a mode that has not been tried."""
        mode = self._working_mode or self._first_mode()
        errors: dict[_Mode, BaseError] = {}
        while mode not in errors:
            try:
                result = request(self._bucket(timeout_s, mode))
            except FileNotFoundError:
                self._working_mode = replace(mode, retries=RETRIES)
                raise
            except BaseError as err:
                errors[mode] = err
                mode = self._next_mode(mode, object_errors.parse(str(err)))
            else:
                self._working_mode = replace(mode, retries=RETRIES)
                return result
        raise errors[mode]

    def _first_mode(self) -> _Mode:
        if not self._aws:
            return _Mode(FIRST_RETRIES, region="", sends_checksums=False)
        return _Mode(FIRST_RETRIES, self._aws.region, self._aws.sends_checksums)

    def _next_mode(self, mode: _Mode, failure: Failure) -> _Mode:
        if failure.is_busy:
            return replace(mode, retries=RETRIES)
        if not self._aws:
            return mode
        if failure.requires_checksum:  # as a bucket with Object Lock does. Source: Amazon S3 API, PutObject
            return replace(mode, sends_checksums=True)
        if failure.may_reject_checksum:
            return replace(mode, sends_checksums=False)
        may_change_region = "region" not in self._settings and mode.region == self._aws.region
        if failure.is_wrong_region and may_change_region:  # the AWS CLI follows a bucket too
            return replace(mode, region=self._region_of_bucket(failure) or mode.region)
        return mode

    def _region_of_bucket(self, failure: Failure) -> str:
        """Return the region that the store names, or "". Source: Amazon S3 API, HeadBucket: it needs no credentials."""
        region = failure.region or web.header(f"{failure.server}/{urlsplit(self.url).netloc}", "x-amz-bucket-region")
        return region if re.fullmatch(r"[A-Za-z0-9_-]+", region) else ""

    @cached_property
    def _aws(self) -> AwsProfile | None:
        if self._cloud != "s3":
            return None
        with _environment_lock:  # another thread may be in `_unset`
            return AwsProfile(self.url, self._settings.get("profile", ""), self._settings.get("region", ""))

    @cached_property
    def _endpoint(self) -> str:
        """The endpoint of the URL, of the environment or of the profile; "" for the cloud's own."""
        if self._aws and self._aws.ignores_endpoints:
            return self._settings.get("endpoint", "")
        if self._given_endpoint or not self._aws:
            return self._given_endpoint
        if endpoint := self._aws.endpoint():
            try:
                _check_endpoint(self.url, endpoint, self._settings)
            except BadUsage as err:  # by now a run has started, and its other destinations must still be written
                raise StoreError(f"profile {self._aws.name}: {err}", remedy=err.remedy) from None
        return endpoint

    def _bucket(self, timeout_s: int, mode: _Mode) -> Bucket:
        if (timeout_s, mode) not in self._buckets:
            self._buckets[timeout_s, mode] = self._open(timeout_s, mode)
        return self._buckets[timeout_s, mode]

    def _open(self, timeout_s: int, mode: _Mode) -> Bucket:
        client: ClientConfig = {
            "connect_timeout": timedelta(seconds=CONNECT_S),
            "timeout": timedelta(seconds=timeout_s),
            "allow_http": urlsplit(self._endpoint).scheme == "http",
        }
        if certificates := self._certificates or self._ca_bundle():
            client["root_certificate"] = certificates
        backoff = {"init_backoff": timedelta(milliseconds=200), "max_backoff": timedelta(seconds=2), "base": 2}
        retry: Any = {"max_retries": mode.retries, "retry_timeout": timedelta(seconds=RETRY_S), "backoff": backoff}
        config: Any = {_ENDPOINT_SETTING[self._cloud]: self._endpoint} if self._endpoint else {}
        if not self._aws:
            return from_url(self._prefix, config=config, client_options=client, retry_config=retry)

        config["region"] = mode.region
        config["disable_bulk_delete"] = True  # some stores lack it, and files are deleted one by one anyway
        if mode.sends_checksums:
            config["checksum_algorithm"] = "sha256"
        if not os.environ.get("AWS_SKIP_SIGNATURE"):
            self._aws()  # in this thread, where Ctrl-C can interrupt a login
        ignored_endpoints = () if self._endpoint else _ENDPOINT_VARIABLES["s3"]
        with _unset(*_OVERRIDING_VARIABLES, *ignored_endpoints):
            return from_url(
                self._prefix, config=config, client_options=client, retry_config=retry, credential_provider=self._aws
            )

    def _ca_bundle(self) -> bytes:
        """Return the CAs of AWS_CA_BUNDLE or the profile. Without that file, the system's CAs may be enough."""
        if self._aws and self._aws.ca_bundle:
            with contextlib.suppress(OSError, RuntimeError):
                return Path(self._aws.ca_bundle).expanduser().read_bytes()
        return b""

    @contextlib.contextmanager
    def _as_store_error(self, action: Action, name: str = "") -> Iterator[None]:
        """Turn obstore's multi-page errors into one-line StoreErrors."""
        try:
            yield
        except (BaseError, FileNotFoundError, ValueError) as err:
            if self._aws and self._aws.credential_error:
                raise self._aws.credential_error from None
            failure = object_errors.parse(str(err))
            if self._aws and failure.is_wrong_region:
                failure = replace(failure, region=self._region_of_bucket(failure))
            why, remedy = object_errors.explain(failure, self._describe(action, name))
            raise StoreError(f"{self.url}: cannot {action} {name or 'files'}: {why}", remedy=remedy) from None

    def _describe(self, action: Action, name: str) -> object_errors.Request:
        if not self._aws:
            return object_errors.Request(self._cloud, action, object_errors.CREDENTIAL_SOURCES[self._cloud])
        parts = urlsplit(self._prefix)
        key = f"{unquote(parts.path)}/{name}".lstrip("/")
        restore = [
            "aws",
            "s3api",
            "restore-object",
            "--bucket",
            parts.netloc,
            "--key",
            key,
            "--restore-request",
            "Days=7",
        ]
        for setting, flag in (("profile", "--profile"), ("region", "--region"), ("endpoint", "--endpoint-url")):
            if self._settings.get(setting):
                restore += [flag, self._settings[setting]]
        encryption = os.environ.get("AWS_SERVER_SIDE_ENCRYPTION", "")
        return object_errors.Request("s3", action, self._aws.credential_source, encryption, shlex.join(restore))


def _upload(bucket: Bucket, source: Path | bytes, size_bytes: int, name: str) -> None:
    # An iterator, not a path: this thread reads each part, and can be interrupted there.
    with contextlib.closing(read_pieces(source, PART_BYTES)) as parts:
        if size_bytes <= PART_BYTES:
            obstore.put(bucket, name, b"".join(parts), use_multipart=False)
        else:
            # Source: Amazon S3 User Guide, "Uploading and copying objects using multipart upload": the object appears
            # when the upload is completed. obstore aborts the upload when the iterator of its parts fails.
            obstore.put(bucket, name, parts, chunk_size=PART_BYTES, max_concurrency=PARALLEL_UPLOADS)


@contextlib.contextmanager
def _unless_missing() -> Iterator[None]:
    """Ignore a missing object. Stores also respond with 404 for a missing bucket, and some for an unknown key."""
    try:
        yield
    except FileNotFoundError as err:
        if object_errors.parse(str(err)).says(r"^\w*(Bucket|Container|AccessKey|User)"):
            raise


@contextlib.contextmanager
def _noting(note: str) -> Iterator[None]:
    try:
        yield
    except StoreError as err:
        err.add_note(note)
        raise


def _endpoint_from_environment(cloud: str) -> str:
    with _environment_lock:  # another thread may be in `_unset`
        values = [os.environ.get(name, "").strip() for name in _ENDPOINT_VARIABLES[cloud]]
    return next(filter(None, values), "")


@contextlib.contextmanager
def _unset(*variables: str) -> Iterator[None]:
    with _environment_lock:
        values = {name: os.environ.pop(name) for name in variables if name in os.environ}
        try:
            yield
        finally:
            os.environ.update(values)


def _without_query(url: str) -> str:
    """Return a URL for an error message. Until its settings are validated, they may contain a password."""
    return url.partition("?")[0]


def _parse_settings(url: str, cloud: str, query: str) -> dict[str, str]:
    settings = dict(parse_qsl(query, keep_blank_values=True))
    if unknown := sorted(set(settings) - set(_SETTINGS[cloud])):
        raise BadUsage(
            f"{_without_query(url)} has unknown settings: {', '.join(unknown)}",
            remedy=f"use only {', '.join(_SETTINGS[cloud])}; credentials do not belong in the URL",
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

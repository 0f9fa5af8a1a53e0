"""Download binaries from a web server with the layout of dl.k8s.io/release, or one archive from any."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from urllib.parse import unquote, urljoin, urlsplit

import urllib3

from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube import proxies
from orchestrator.kube.versions import Version, minor, parse
from orchestrator.maintenance.kubeadm.packages.files import checksums
from orchestrator.maintenance.kubeadm.packages.files.cache import MAX_BYTES, cached, unpack
from orchestrator.maintenance.kubeadm.packages.files.directory import FoundFile, read_directory
from orchestrator.transport import web

#: The image archives that are looked for. Kubernetes publishes the first four.
IMAGES = (*CONTROL_PLANE, "kube-proxy", "etcd", "coredns", "pause")
_TIMEOUT = urllib3.Timeout(connect=15.0, read=60.0)
_RETRIES = urllib3.Retry(3, redirect=False, backoff_factor=0.5, status_forcelist=(429, 500, 502, 503, 504))
_REDIRECTS = 5


class Mirror:
    """A web server with releases. Only this machine connects to it."""

    def __init__(self, url: str, say: Callable[[str], None]) -> None:
        if not proxies.is_url(url):
            raise BadUsage(f'invalid --files "{url}"', remedy="a URL looks like https://dl.k8s.io/release")
        if "@" in urlsplit(url).netloc:
            remedy = "put the user name and password in ~/.netrc"
            raise BadUsage("the --files URL contains credentials, which other local users can see", remedy=remedy)
        self.url = url.rstrip("/")
        self._say = say
        self._read = cache(self._read_uncached)

    def version(self, wanted: str) -> Version | None:
        """Resolve a minor version such as `1.37` to the server's newest release of it; None if it lists none.

        An exact version is returned unchecked: only `file`, which knows the architecture, can tell whether it exists.
        """
        # Source: kubernetes.io, "Download Kubernetes": `stable-1.37.txt` has the newest release of a minor version.
        version = parse(wanted)
        if version is None:
            return None
        is_minor_only = wanted.removeprefix("v") == minor(version)
        if not is_minor_only:
            return version
        newest = self._read(f"stable-{minor(version)}.txt") or b""
        return parse(newest.decode(errors="replace").strip())

    def file(self, name: str, version: Version, architecture: str) -> FoundFile | None:
        """Download a binary, or the image archive `NAME.tar`; None if the server does not have it."""
        path = f"{version}/bin/linux/{architecture}/{name}"
        if not self._has(path):
            return None
        directory = self._download_verified(path, lambda file, into: file.rename(into / name))
        binary_name = "" if name.endswith(".tar") else name
        return FoundFile(binary_name, version, architecture, directory / name, checksum_root=None)

    def archive(self, name: str) -> Iterator[FoundFile]:
        """Download a tar archive, and find what is in it."""
        file_url = f"{self.url}/{name}"
        if not self._has(name):
            raise Refused(f"{file_url} was not found", remedy="check the URL")
        directory = self._download_verified(name, lambda file, into: unpack(file, file_url, into))
        return read_directory(directory, trusted=True, origin_path=unquote(urlsplit(file_url).path))

    def _download_verified(self, path: str, store: Callable[[Path, Path], object]) -> Path:
        """Download and verify a file, and return its cache directory. `store(file, directory)` fills that."""
        file_url = f"{self.url}/{path}"
        expected = checksums.expected_checksum(path, self._read, file_url)

        def fill(into: Path) -> None:
            self._say(f"Downloading {file_url}")
            file = into.parent / "download"  # `cached` puts `into` in a temporary directory, and cleans that up
            with file.open("wb") as output:
                self._request("GET", path, MAX_BYTES, output.write)
            checksums.verify(file, expected, file_url)
            store(file, into)

        return cached(expected, fill)

    def _has(self, path: str) -> bool:
        return self._request("HEAD", path, max_bytes=0, write=lambda _chunk: None)

    def _read_uncached(self, path: str) -> bytes | None:
        content = bytearray()
        found = self._request("GET", path, checksums.MAX_BYTES, write=content.extend)
        return bytes(content) if found else None

    def _request(self, method: str, path: str, max_bytes: int, write: Callable[[bytes], object]) -> bool:
        """Send a request, and pass each chunk of the body to `write`. Return False if the file does not exist."""
        file_url = f"{self.url}/{path}"
        current_url = file_url
        try:
            for _ in range(1 + _REDIRECTS):
                with web.connections(current_url) as pool:
                    response = pool.request(
                        method,
                        current_url,
                        headers=web.login(current_url),
                        timeout=_TIMEOUT,
                        retries=_RETRIES,
                        redirect=False,
                        preload_content=False,
                        decode_content=False,
                    )
                    if location := response.get_redirect_location():
                        current_url = urljoin(current_url, location)
                        continue
                    # Source: Amazon S3, GetObject: without the right to list, a missing file is 403.
                    if response.status in (403, 404):
                        return False
                    if response.status != 200:
                        raise Refused(f"{file_url}: {response.status} {response.reason}", remedy=web.REMEDY)
                    _copy_body(response, write, max_bytes, file_url)
                    return True
        except urllib3.exceptions.HTTPError as err:
            raise Refused(f"cannot download {file_url}: {getattr(err, 'reason', err)}", remedy=web.REMEDY) from err
        raise Refused(f"{file_url} redirects more than {_REDIRECTS} times", remedy="check the URL")


def _copy_body(response: urllib3.BaseHTTPResponse, write: Callable[[bytes], object], max_bytes: int, url: str) -> None:
    received_bytes = 0
    for chunk in response.stream(1 << 20, decode_content=False):
        received_bytes += len(chunk)
        if received_bytes > max_bytes:
            raise Refused(f"{url} is too large", remedy="check the URL")
        write(chunk)

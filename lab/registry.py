"""A registry on the lab's network, from which ordinary clusters pull every image. It is Debian's `docker-registry`.

Source: the OCI Distribution Specification, "Pushing blobs" and "Pushing manifests".
"""

from __future__ import annotations

import gzip
import hashlib
import http.client
import json
import shutil
import tarfile
from contextlib import closing
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any
from urllib.parse import urlsplit

from lab import cache, debianprograms, images, network, state
from lab.errors import LabError
from lab.processes import Daemon, wait_for

if TYPE_CHECKING:
    from collections.abc import Iterable

PORT = 5000
URL = f"http://{network.GATEWAY}:{PORT}"
MIRRORED = ("registry.k8s.io", "k8s.gcr.io", "docker.io", "ghcr.io")
#: A script that configures containerd. With `server`, it never falls back to the registry in an image's name.
#: Source: containerd, `docs/hosts.md`. Version 1.6 also needs a `host` table.
MIRROR_SCRIPT = f"""
printf '\\n[plugins."io.containerd.grpc.v1.cri".registry]\\n  config_path = "/etc/containerd/certs.d"\\n' \\
  >> /etc/containerd/config.toml
for name in {" ".join(MIRRORED)}; do
  mkdir -p /etc/containerd/certs.d/$name
  printf 'server = "%s"\\n\\n[host."%s"]\\n' {URL} {URL} > /etc/containerd/certs.d/$name/hosts.toml
done
"""
_MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
_MANIFESTS = "manifests.json"


def compressed(archives: Path) -> Path:
    """Return a directory with the blobs and manifests of a directory of image archives."""
    return cache.artifact("registry-blobs", [archives.name, Path(__file__)], lambda out: _compress(archives, out))


def serve(archives: Iterable[Path]) -> None:
    """Start the registry unless it runs, and push the images in these directories of archives."""
    _start()
    for directory in map(compressed, archives):
        for image, manifest in json.loads((directory / _MANIFESTS).read_text()).items():
            _push(image, manifest, directory)


def stop() -> None:
    """Stop the registry, and delete its images."""
    _daemon().stop(timeout_s=5)
    shutil.rmtree(_directory(), ignore_errors=True)


def _compress(archives: Path, out: Path) -> None:
    manifests = {}
    for entry in json.loads((archives / images.CONTENTS).read_text()):
        with tarfile.open(archives / entry["archive"]) as archive:
            [image] = json.loads(_read(archive, "manifest.json"))
            # Published layers are compressed, which decides how long a pull takes.
            layers = (gzip.compress(_read(archive, path), compresslevel=4, mtime=0) for path in image["Layers"])
            manifests[entry["tag"]] = {
                "schemaVersion": 2,
                "mediaType": _MANIFEST_TYPE,
                "config": _blob(_read(archive, image["Config"]), "config.v1+json", out),
                "layers": [_blob(layer, "layer.v1.tar+gzip", out) for layer in layers],
            }
    (out / _MANIFESTS).write_text(json.dumps(manifests))


def _read(archive: tarfile.TarFile, name: str) -> bytes:
    member = archive.extractfile(name)
    return member.read() if member else b""


def _blob(content: bytes, media_type: str, out: Path) -> dict[str, Any]:
    """Save a blob under its digest, and return its descriptor."""
    digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
    (out / digest).write_bytes(content)
    return {"mediaType": f"application/vnd.oci.image.{media_type}", "digest": digest, "size": len(content)}


def _push(image: str, manifest: dict[str, Any], blobs: Path) -> None:
    """Push an image without the name of its registry: a mirror is asked for the rest."""
    name, _, tag = image.partition("/")[2].rpartition(":")
    for blob in (manifest["config"], *manifest["layers"]):
        upload = urlsplit(_request("POST", f"/v2/{name}/blobs/uploads/").headers["Location"])
        with (blobs / blob["digest"]).open("rb") as content:
            _request("PUT", f"{upload.path}?{upload.query}&digest={blob['digest']}", content)
    _request("PUT", f"/v2/{name}/manifests/{tag}", json.dumps(manifest).encode(), _MANIFEST_TYPE)


def _request(
    method: str, path: str, body: bytes | IO[bytes] | None = None, content_type: str = "application/octet-stream"
) -> http.client.HTTPResponse:
    with closing(http.client.HTTPConnection(network.GATEWAY, PORT, timeout=120, blocksize=1 << 20)) as connection:
        connection.request(method, path, body, {"Content-Type": content_type})
        response = connection.getresponse()
        text = response.read().decode(errors="replace")
    if response.status >= http.client.BAD_REQUEST:
        raise LabError(f"the registry rejected {method} {path}: {text}", remedy=f"see {_daemon().log}")
    return response


def _start() -> None:
    program = debianprograms.unpacked(("docker-registry",)) / "usr/bin/docker-registry"
    settings = _directory() / "config.yml"
    settings.parent.mkdir(parents=True, exist_ok=True)
    storage = {"filesystem": {"rootdirectory": str(_directory())}}
    http_settings = {"addr": f"{network.GATEWAY}:{PORT}"}
    settings.write_text(json.dumps({"version": "0.1", "storage": storage, "http": http_settings}))
    daemon = _daemon()
    daemon.start([str(program), "serve", str(settings)])
    remedy = f"see {daemon.log}, and check that port {PORT} is free"
    wait_for("the registry to answer", _answers, timeout_s=20, pause_s=0.05, remedy=remedy)


def _answers() -> bool:
    try:
        _request("GET", "/v2/")
    except OSError:
        return False
    return True


def _daemon() -> Daemon:
    return Daemon("the registry", state.run_directory() / "registry.pid", state.run_directory() / "registry.log")


def _directory() -> Path:
    return state.run_directory() / "registry"

"""What `--files` finds in directories, archives and on web servers, and what it refuses."""

import base64
import hashlib
import io
import json
import tarfile
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles

NEW = parse("1.37.2")
BIN = "v1.37.2/bin/linux/amd64"
PROXY = "registry.k8s.io/kube-proxy-amd64:v1.37.2"


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    return tmp_path / "cache/orchestrator/files"


@pytest.fixture
def root(tmp_path):
    (tmp_path / "files").mkdir()
    return tmp_path / "files"


def program(text="kubelet", machine=62):
    return b"\x7fELF\x02\x01" + bytes(12) + machine.to_bytes(2, "little") + text.encode()


def archive(files, mode="w:gz"):
    with tarfile.open(fileobj=(out := io.BytesIO()), mode=mode) as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return out.getvalue()


def image(*names):
    return archive({"manifest.json": json.dumps([{"RepoTags": names}]).encode()}, "w")


def sha256(content):
    return hashlib.sha256(content).hexdigest()


def put(path, content, *, checksum=True):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    if checksum:
        Path(f"{path}.sha256").write_text(sha256(content))
    return path


def files(*locations):
    return ReleaseFiles([str(location) for location in locations], lambda _: None)


def content_of(found, name="kubelet", version=NEW, architecture="amd64"):
    return Path(found.binary(name, version, architecture).path).read_bytes()


# ---- directories and archives ---------------------------------------------------------------------------------------


def test_each_host_gets_the_binary_for_its_version_and_architecture(root):
    put(root / BIN / "kubelet", program("new"))
    put(root / "v1.37.2/bin/linux/arm64/kubelet", program("arm", 183))
    put(root / "v1.36.3/bin/linux/amd64/kubelet", program("old"))

    found = files(root)

    assert found.versions("kubelet") == {NEW, parse("1.36.3")}
    assert (content_of(found), content_of(found, architecture="arm64")) == (program("new"), program("arm", 183))
    with pytest.raises(Refused, match=r"kubeadm v1\.37\.2.*amd64"):
        content_of(found, "kubeadm")


def test_binary_without_a_version_in_its_path_needs_an_exact_target(root):
    put(root / "kubelet", program())

    assert files(root).versions("kubelet", ["1.37"]) == set()
    assert files(root).versions("kubelet", ["1.37", "1.37.2"]) == {NEW}
    assert content_of(files(root)) == program()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(("name", "algorithm"), [("SHA256SUMS", "sha256"), ("SHA512SUMS", "sha512")])
def test_a_list_of_checksums_above_the_binary_is_read_in_any_encoding(root, encoding, name, algorithm):
    put(root / BIN / "kubelet", program(), checksum=False)
    (root / name).write_text(f"{hashlib.new(algorithm, program()).hexdigest()}  {BIN}/kubelet\r\n", encoding)

    assert files(root).binary("kubelet", NEW, "amd64").sha256 == sha256(program())


def test_binary_with_a_missing_or_wrong_checksum_is_refused(root):
    put(root / BIN / "kubeadm", program(), checksum=False)
    put(root / BIN / "kubelet", program()).write_bytes(program("changed"))

    with pytest.raises(Refused, match=r"kubeadm.*no checksum"):
        content_of(files(root), "kubeadm")
    with pytest.raises(Refused, match=r"kubelet.*wrong checksum"):
        content_of(files(root))


def test_the_archives_of_kubernetes_and_etcd_are_read_by_name_and_in_a_directory(root):
    inside = {"server/bin/kubelet": program(), "server/bin/kube-proxy.tar": image(PROXY), "version": b"v1.37.2\n"}
    server = put(
        root / "kubernetes-server-linux-amd64.tar.gz", archive({f"kubernetes/{n}": c for n, c in inside.items()})
    )
    etcd = put(root / "etcd-v3.6.5-linux-amd64.tar.gz", archive({"etcd-v3.6.5-linux-amd64/etcd": program("etcd")}))

    for found in (files(root), files(server, etcd)):
        assert (found.versions("kubelet"), found.versions("etcd")) == ({NEW}, {parse("3.6.5")})
        assert content_of(found, "etcd", parse("3.6.5")) == program("etcd")
        assert [each.images for each in found.images(NEW, "amd64")] == [(PROXY,)]
        assert found.images(parse("1.36.3"), "amd64") == found.images(NEW, "arm64") == ()


def test_an_archive_writes_nothing_outside_of_the_cache(root, tmp_path, cache):
    names = ("../../../../../kubelet", f"{tmp_path}/kubeadm", "v1.37.2/notes.txt")

    files(put(root / "k.tgz", archive(dict.fromkeys(names, program()))))

    assert [path.name for path in tmp_path.rglob("kube*") if cache not in path.parents] == []
    assert [path.name for path in cache.rglob("*") if path.is_file()] == ["kubeadm"]


@pytest.mark.parametrize("content", [b"<html>", archive({"kubelet": bytes(range(256)) * 400})[:-400]])
def test_a_damaged_archive_is_reported_and_leaves_nothing(root, cache, content):
    with pytest.raises(BadUsage, match=r"k\.tgz.*tar archive"):
        files(put(root / "k.tgz", content))

    assert list(cache.iterdir()) == []


def test_unversioned_images_apply_to_every_version_and_get_qualified_names(root):
    put(root / "images/coredns-v1.14.6.tar", image("coredns/coredns:1.14.6", "busybox:1", "localhost/pause:3"))
    put(root / "images/notes.tar", archive({"notes.txt": b""}, "w"), checksum=False)

    [found] = files(root).images(NEW, "amd64")

    assert found.images == ("docker.io/coredns/coredns:1.14.6", "docker.io/library/busybox:1", "localhost/pause:3")


@pytest.mark.parametrize("location", ["", "/no/such/place", "https://", "image:", "image:--privileged"])
def test_invalid_location_is_a_usage_error(location):
    with pytest.raises(BadUsage, match="invalid --files"):
        files(location)


# ---- node images ----------------------------------------------------------------------------------------------------

#: podman on an arm64 machine. An image's ID is its architecture, and the file `tag` has the one that is tagged.
ENGINE = """\
cd "$(dirname "$0")"
for last; do :; done
case $1 in
  image) cat tag ;;
  pull) case $last in docker.io/*) ;; *) echo "short-name did not resolve" >&2; exit 125 ;; esac
    case $* in *--platform=linux/amd64*) echo amd64 ;; *) echo arm64 ;; esac > tag ;;
  tag) echo "$2" > tag ;;
  run) case $* in *"--platform=linux/amd64 amd64 -c"*) cat amd64.tar ;; *) cat arm64.tar ;; esac ;;
esac
"""


def test_node_image_is_read_for_the_hosts_architecture(root, monkeypatch):
    for name, machine in {"amd64": 62, "arm64": 183}.items():
        content = {"v1.37.2/kubelet": program(machine=machine), "v1.37.2/etcd.tar": image(f"localhost/etcd:{name}")}
        put(root / f"{name}.tar", archive(content, "w"), checksum=False)
    put(root / "podman", f"#!/bin/sh\n{ENGINE}".encode(), checksum=False)
    (root / "podman").chmod(0o755)
    monkeypatch.setenv("PATH", f"{root}:/usr/bin:/bin")
    monkeypatch.setenv("KIND_EXPERIMENTAL_PROVIDER", "podman")

    found = files("image:kindest/node:v1.37.2")

    assert Path(found.binary("kubelet", NEW, "amd64").path).read_bytes() == program(machine=62)
    assert [each.images for each in found.images(NEW, "amd64")] == [("localhost/etcd:amd64",)]
    assert (root / "tag").read_text() == "arm64\n"


# ---- mirrors --------------------------------------------------------------------------------------------------------


class Server(SimpleHTTPRequestHandler):
    """Files; `/moved` redirects to them, and `/private` wants a password."""

    def send_head(self):
        self.server.asked.append((self.command, self.path))
        if self.path.startswith("/moved/"):
            self.send_response(302)
            self.send_header("Location", self.path.removeprefix("/moved"))
            return self.end_headers()
        if self.path.startswith("/private/"):
            if self.headers["Authorization"] != f"Basic {base64.b64encode(b'ann:secret').decode()}":
                return self.send_error(401)
            self.path = self.path.removeprefix("/private")
        return super().send_head()

    def log_message(self, *_):
        pass


@pytest.fixture
def server(root):
    put(root / BIN / "kubelet", program())
    put(root / BIN / "kube-proxy.tar", image(PROXY))
    (root / "stable-1.37.txt").write_text("v1.37.2\n")
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Server, directory=root)) as made:
        made.asked, made.url = [], f"http://127.0.0.1:{made.server_port}"
        threading.Thread(target=made.serve_forever, args=(0.01,), daemon=True).start()
        yield made
        made.shutdown()


@pytest.mark.parametrize("path", ["", "/", "/moved"])
def test_a_mirror_reports_its_newest_patch_and_each_file_is_downloaded_once(server, path):
    for _ in range(2):
        found = files(server.url + path)

        assert found.versions("kubelet", ["1.36", "1.37"]) == {NEW}
        assert content_of(found) == program()
        assert [each.images for each in found.images(NEW, "amd64")] == [(PROXY,)]
    assert server.asked.count(("GET", f"/{BIN}/kubelet")) == 1


def test_a_download_with_a_wrong_checksum_is_not_kept(server, root, cache):
    (root / BIN / "kubelet").write_bytes(program("changed"))

    with pytest.raises(Refused, match=r"kubelet.*wrong checksum"):
        content_of(files(server.url))

    assert list(cache.iterdir()) == []


def test_an_archive_is_downloaded_with_the_checksums_next_to_it(server, root):
    name, content = "etcd-v3.6.5-linux-amd64.tar.gz", archive({"etcd": program("etcd")})
    put(root / name, content, checksum=False)
    (root / "SHA256SUMS").write_text(f"{sha256(content)}  {name}\n")

    assert content_of(files(f"{server.url}/{name}"), "etcd", parse("3.6.5")) == program("etcd")
    with pytest.raises(Refused, match=r"other\.tar\.gz"):
        files(f"{server.url}/other.tar.gz")


def test_a_password_comes_from_netrc_and_never_from_the_url(server, tmp_path):
    with pytest.raises(Refused, match="401"):
        content_of(files(f"{server.url}/private"))
    with pytest.raises(BadUsage, match="credentials") as refused:
        files(server.url.replace("//", "//ann:secret@"))
    (tmp_path / "netrc").write_text("machine 127.0.0.1 login ann password secret\n")

    assert content_of(files(f"{server.url}/private")) == program()
    assert "secret" not in str(refused.value)


def test_undecodable_netrc_is_reported_by_its_path(server, tmp_path):
    (tmp_path / "netrc").write_bytes(b"machine 127.0.0.1 login ann password s\xe9cret\n")

    with pytest.raises(BadUsage, match=f"cannot read {tmp_path}/netrc"):
        content_of(files(f"{server.url}/private"))


def test_a_mirror_may_redirect_five_times(server):
    assert content_of(files(server.url + "/moved" * 5)) == program()
    with pytest.raises(Refused, match="more than 5"):
        content_of(files(server.url + "/moved" * 6))

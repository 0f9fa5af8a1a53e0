"""What `make dist` builds: the source archive is complete, and the bundle installs on a host without a network."""

import os
import platform
import shutil
import stat
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest

from lab.api import objects
from lab.dist import build_release, verify_locked_hashes
from lab.errors import LabError
from lab.installation import CHECKOUT, PYPROJECT, PYTHON_OF_RELEASES, build_wheel, find_python, supported_pythons, uv
from lab.platforms import PLATFORMS
from lab.processes import run
from orchestrator import __version__
from tests.api.command import Command
from tests.install.harness import Installation

pytestmark = pytest.mark.lab_full

PYTHONS = supported_pythons()
LINUX = [each for each in PLATFORMS.values() if each.system == "linux"]
NATIVE = PLATFORMS["linux-arm64" if platform.machine() == "aarch64" else "linux-amd64"]
[FOREIGN] = [each for each in LINUX if each != NATIVE]


@pytest.fixture(scope="module")
def dist(tmp_path_factory):
    directory = tmp_path_factory.mktemp("dist")
    build_release(directory, LINUX)
    return directory


@pytest.fixture
def bundle(dist, tmp_path):
    return extract_bundle(dist, NATIVE, tmp_path)


@pytest.fixture(scope="module")
def prefix(dist, tmp_path_factory):
    """An installation with the defaults, by a user whose settings break a plain pip. Its bundle has been deleted."""
    home = tmp_path_factory.mktemp("jump-host") / "ann lee"
    (home / "xdg/pip").mkdir(parents=True)
    (home / "xdg/pip/pip.conf").write_text("[global]\nuser = true\n")
    bundle = extract_bundle(dist, NATIVE, home)
    result = install(bundle, XDG_CONFIG_DIRS=home / "xdg", PIP_NO_BINARY=":all:", PYTHONPATH=os.pathsep.join(sys.path))
    assert result.returncode == 0, result.stderr
    shutil.rmtree(bundle)
    return home / ".local"


def extract(dist, name, directory):
    run(["tar", "-xzf", str(dist / f"{name}.tar.gz")], cwd=directory)
    return directory / name


def extract_bundle(dist, target, directory):
    return extract(dist, f"orchestrator-{__version__}-{target.name}", directory)


def install(bundle, *arguments, setup="true", **variables):
    """Run install.sh without a network and with a strict umask. The bundle's parent is the home directory.

    `setup` is a shell command that runs first. Only install.sh sees what it mounts.
    """
    namespaces = ["unshare", "--map-root-user", "--net", "--mount"]
    argv = [*namespaces, "sh", "-c", f'{setup} && exec sh "$@"', "sh", f"{bundle.name}/install.sh", *arguments]
    environment = {"PATH": os.defpath, "HOME": bundle.parent, "PYTHON": sys.executable, **variables}
    return subprocess.run(
        argv, cwd=bundle.parent, env=environment, umask=0o077, capture_output=True, text=True, check=False
    )


def wheel_checksums(wheel):
    with zipfile.ZipFile(wheel) as archive:
        return {member.filename: member.CRC for member in archive.infolist()}


def test_checksums_cover_every_file(dist):
    verified = run(["sha256sum", "--check", "SHA256SUMS"], cwd=dist, env={"PATH": os.defpath}).splitlines()

    assert set(verified) == {f"{file.name}: OK" for file in dist.iterdir() if file.name != "SHA256SUMS"}


def test_download_that_is_not_locked_fails_the_build(tmp_path):
    (tmp_path / "rich-15.0.0-py3-none-any.whl").write_text("other content")

    with pytest.raises(LabError, match="rich-15"):
        verify_locked_hashes(tmp_path)


def test_source_archive_builds_the_same_complete_wheel(dist, tmp_path):
    source = extract(dist, f"kubectl_orchestrator-{__version__}", tmp_path)
    tracked = run(["git", "ls-files", "orchestrator", "docs", "playbooks"], cwd=CHECKOUT).splitlines()
    expected = {f"orchestrator/{path.removeprefix('orchestrator/')}" for path in tracked}
    [released] = dist.glob("*.whl")

    rebuilt = wheel_checksums(build_wheel(tmp_path, source))

    assert expected - set(rebuilt) == set()
    assert rebuilt == wheel_checksums(released)
    assert {path.name for path in source.iterdir() if path.is_dir()} == {"orchestrator", "docs", "playbooks"}


@pytest.mark.parametrize("target", LINUX, ids=lambda target: target.name)
def test_bundle_is_complete_for_every_python_on_the_oldest_glibc(dist, tmp_path, target):
    """uv evaluates the markers and the tags for the target, independently of the code that selected the wheels."""
    bundle = extract_bundle(dist, target, tmp_path)
    sources = ["--offline", "--no-index", f"--find-links={bundle}/wheels", f"--requirements={bundle}/requirements.txt"]
    dry_run = ["pip", "install", "--dry-run", f"--python={sys.executable}", f"--target={tmp_path}/site", *sources]

    for python in PYTHONS:
        uv(*dry_run, f"--python-version={python}", f"--python-platform={target.machine}-manylinux_2_28")


@pytest.mark.api
def test_installed_bundle_drains_a_node(prefix, plane, load, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    orchestrator = Command(plane.kubeconfig, tmp_path, {"PATH": str(prefix / "bin")}, program="orchestrator")
    orchestrator("cordon", "n2")
    load.create(objects.deployment("web", 3), objects.budget("web", {"maxUnavailable": 1}))
    load.wait("three pods on n1", lambda: objects.ready_on(load, "n1") == 3)
    orchestrator("uncordon", "n2")

    result = orchestrator("drain", "n1")

    assert result.stdout == "node/n1 drained\n"
    assert load.get("/api/v1/nodes/n1")["spec"]["unschedulable"]
    assert objects.ready_on(load, "n1") == 0
    load.wait("three pods on n2", lambda: objects.ready_on(load, "n2") == 3)


def test_every_user_can_run_every_entry_point(prefix):
    scripts = tomllib.loads(PYPROJECT.read_text())["project"]["scripts"]

    assert {link.name for link in (prefix / "bin").iterdir() if link.stat().st_mode & stat.S_IXOTH} == set(scripts)
    assert [path for path in prefix.rglob("*") if not path.stat().st_mode & stat.S_IROTH] == []


def test_update_switches_to_the_newest_python_if_python3_is_unusable(bundle, home):
    venv = home.path / "opt/lib/kubectl-orchestrator"
    run([str(find_python(PYTHON_OF_RELEASES)), "-m", "venv", "--without-pip", str(venv)])
    tools = Path(home.environment["PATH"])
    for version in ("3", *PYTHONS[:-1]):
        (tools / f"python{version}").symlink_to(shutil.which("false"))
    (tools / f"python{PYTHONS[-1]}").symlink_to(find_python(PYTHONS[-1]))

    result = install(bundle, "./opt/", PYTHON="", PATH=f"{tools}:{os.defpath}")

    assert result.returncode == 0, result.stderr
    assert not (venv / f"lib/python{PYTHON_OF_RELEASES}").exists()
    with Installation(venv / "bin") as installed:
        assert installed.run("drain n1", home).code == 0


def test_bundle_for_another_cpu_keeps_the_existing_installation(dist, prefix, tmp_path):
    result = install(extract_bundle(dist, FOREIGN, tmp_path), prefix)

    assert result.returncode == 2
    assert FOREIGN.machine in result.stderr
    assert __version__ in run([str(prefix / "bin/orchestrator"), "--version"], env={"PATH": os.defpath})


@pytest.mark.parametrize(
    "setup",
    ["true", "mkdir tmp && mount -t tmpfs -o size=4k tmpfs tmp && echo > tmp/filler"],
    ids=["missing", "full"],
)
def test_unusable_temporary_directory_is_reported_as_the_cause(bundle, tmp_path, setup):
    result = install(bundle, setup=setup, TMPDIR=tmp_path / "tmp")

    assert result.returncode == 2
    assert "set TMPDIR" in result.stderr
    assert not (tmp_path / ".local").exists()


@pytest.mark.parametrize("setup", ["unset HOME", "HOME="])
def test_prefix_is_required_without_a_home_directory(bundle, setup):
    result = install(bundle, setup=setup)

    assert result.returncode == 2
    assert "choose a prefix" in result.stderr


def test_truncated_wheel_is_refused(bundle, tmp_path):
    [wheel] = bundle.glob("wheels/pip-*")
    os.truncate(wheel, 1000)

    result = install(bundle)

    assert result.returncode == 2
    assert f"{wheel.name}: FAILED" in result.stderr
    assert not (tmp_path / ".local").exists()


def test_command_of_another_installation_is_kept(bundle, tmp_path):
    command = tmp_path / ".local/bin/orchestrator"
    command.parent.mkdir(parents=True)
    command.write_text("another program")

    result = install(bundle)

    assert result.returncode == 2
    assert command.read_text() == "another program"


def test_missing_python_is_reported_with_the_supported_versions(bundle, tmp_path):
    result = install(bundle, PYTHON=tmp_path / "python3")

    assert result.returncode == 2
    assert f"({' '.join(PYTHONS)})" in result.stderr

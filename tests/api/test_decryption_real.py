"""The decryption check, compared with what real API servers store and can read."""

import subprocess
import tempfile
from pathlib import Path

import pytest

from lab import gobuild, kms, programs, versions
from lab.api import tier
from lab.api.client import Client
from orchestrator.cluster.client import this_machine
from orchestrator.engine.clock import SystemClock
from orchestrator.maintenance.backups.decryption import check, facts
from orchestrator.maintenance.backups.decryption.key_test import KeyTestResult, try_keys
from orchestrator.maintenance.backups.decryption.samples import find_mismatched_keys
from orchestrator.maintenance.backups.drill.temporary_server import ServerLocation
from orchestrator.maintenance.backups.format.snapshot import examine
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from tests.api.test_served_real import SECRETS, Encrypting, definition, saved, served
from tests.fakes import scripts
from tests.fakes.encryption import NEW, OLD, configuration, provider

pytestmark = [pytest.mark.api, pytest.mark.compiled, pytest.mark.lab_full]

VERSION = "1.34.3"


@pytest.fixture(autouse=True)
def _state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def slow_kubectl(directory):
    """Write a kubectl that, after a decryption error, does not return until the server has exited."""
    directory.mkdir()
    (directory / "kubectl").write_text(f"""#!/bin/sh
error=$({programs.control_plane(VERSION)}/kubectl "$@" 2>&1) && exit
case $error in *InternalError*) timeout 130 tail -f --pid="$(pgrep -nf "cert-dir=$HOME/certs")" /dev/null ;; esac
echo "$error" >&2; exit 1
""")
    (directory / "kubectl").chmod(0o755)
    return directory


def key_test(snapshot, file, *binary_dirs):
    directories = (*binary_dirs, gobuild.etcd(versions.KUBERNETES[VERSION].etcd), programs.control_plane(VERSION))
    verified = VerifiedSnapshot(snapshot, str(snapshot), examine(snapshot), None)
    location = ServerLocation(here=True, binary_dirs=directories)
    return try_keys(this_machine(SystemClock()), verified, location, check.stored_in_snapshot(snapshot), str(file))


class Member:
    """A reader that queries the control plane's etcd with the real script."""

    def __init__(self, plane):
        self.client = f"{plane.etcd_binaries}/etcdctl --endpoints=http://{tier.ADDRESS}:{plane.ports.etcd} -w json"

    def ask(self, node, query, *words):
        client = f'etcdctl() {{ {self.client} "$@"; }}\nuse_external_member() {{ :; }}\n'
        listing = scripts.alone("maintenance/backups/decryption/list_stored.sh").replace("--limit=500", "--limit=50")
        script = scripts.using("cluster/facts/frame.sh", client + listing)
        return subprocess.run(["sh", "-c", script, "sh", *words], capture_output=True, text=True, check=True).stdout


@pytest.mark.parametrize(("kind", "resource"), [("aescbc", "*.*"), ("aesgcm", "secrets"), ("secretbox", "secrets")])
def test_correct_key_passes_and_a_different_key_with_its_name_is_detected(tmp_path, kind, resource):
    made = tier.create(tmp_path / "plane", version=VERSION, tied=True)
    plane = Encrypting(made.directory, made.ports, made.version, made.tied)
    right, wrong = made.directory / "encryption.yaml", tmp_path / "wrong.yaml"
    right.write_text(configuration(provider(kind, k1=OLD), resources=[resource]))
    wrong.write_text(configuration(provider(kind, k1=NEW), resources=[resource]))
    try:
        plane.start("etcd", "kube-apiserver")
        with Client(plane) as client:
            client.ask("POST", SECRETS, {"metadata": {"name": "db"}, "stringData": {"password": "hunter2"}})
            crd = definition("widgets", "Widget", {"strategy": "None"})
            client.ask("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
            widget = {"apiVersion": "stable.example.com/v1", "kind": "Widget", "metadata": {"name": "one"}}
            widgets = "/apis/stable.example.com/v1/namespaces/default/widgets"
            client.wait("a widget", lambda: client.attempt("POST", widgets, widget)[0] in (201, 409))
        plane.daemon("kube-apiserver").stop()
        snapshot = saved(plane, tmp_path / "s.db")
        live = check.stored_in_etcd(Member(plane), "cp-1")
    finally:
        plane.stop()
    stored = check.stored_in_snapshot(snapshot)
    with_right, with_wrong = (facts.parse_configuration(file.read_text()) for file in (right, wrong))

    assert {"secrets", "widgets.stable.example.com"} <= {objects.resource for objects in stored}
    assert [(o.resource, o.cipher, o.count) for o in live] == [(o.resource, o.cipher, o.count) for o in stored]
    assert with_right.unreadable(stored) == ()
    assert find_mismatched_keys(with_right, "", stored) == []
    assert len(find_mismatched_keys(with_wrong, "", stored)) == 1
    assert key_test(snapshot, right) == KeyTestResult()
    assert '"k1"' in key_test(snapshot, wrong).problem.text
    if resource == "*.*":  # a server that can read nothing soon exits
        on_busy_host = key_test(snapshot, wrong, slow_kubectl(tmp_path / "bin"))
        assert on_busy_host.problem, on_busy_host


def test_kms_plugin_that_is_down_is_found(tmp_path):
    with tempfile.TemporaryDirectory() as short, kms.running(Path(short) / "k") as plugin:
        with served(tmp_path / "plane", plugin.provider) as (plane, client):
            client.ask("POST", SECRETS, {"metadata": {"name": "db"}})
            snapshot = saved(plane, tmp_path / "s.db")
        file = tmp_path / "plane/encryption.yaml"
        with_plugin = key_test(snapshot, file)

    without_plugin = key_test(snapshot, file)

    assert facts.parse_configuration(file.read_text()).unreadable(check.stored_in_snapshot(snapshot)) == ()
    assert with_plugin == KeyTestResult()
    assert '"lab"' in without_plugin.problem.text

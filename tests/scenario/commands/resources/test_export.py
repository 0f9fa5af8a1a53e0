"""`resources export` from its arguments to its files, against an API server on loopback."""

import json
import re
import stat
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pyrage
import pytest
import yaml

from orchestrator.cli.main import main
from orchestrator.cluster.connection import Connection, ConnectionSettings
from orchestrator.commands.resources.export import command as exports
from orchestrator.commands.resources.export.selection import ExportSelection
from orchestrator.engine.events import NullSink
from orchestrator.errors import ApiUnreachable
from orchestrator.formats.compression import import_zstd
from tests.fakes.resources import CONFIG_MAPS, DEPLOYMENTS, EVENTS, NAMESPACES, SECRETS, ResourceApi, item, resource
from tests.fakes.server import HangUp, ok, said

PODS = resource("pods", "Pod")
WIDGETS = resource("widgets", "Widget", namespaced=False)
GROUPS = {"v1": [CONFIG_MAPS, EVENTS, NAMESPACES, PODS, SECRETS], "apps/v1": [DEPLOYMENTS], "example.com/v1": [WIDGETS]}
WIDGET_LIST = "/apis/example.com/v1/widgets"
MAP = "shop/configmaps/settings.yaml"


def objects():
    """One object of each kind, and what Kubernetes recreates."""
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-1", "uid": "u", "controller": True}
    managed = [{"manager": "kubectl", "fieldsV1": {"f:data": {}}}]
    return {
        "/api/v1/namespaces": [item("shop"), item("other")],
        "/api/v1/configmaps": [
            item("settings", "shop", data={"colour": "yes"}, metadata={"managedFields": managed}),
            item("settings", "other"),
            item("kube-root-ca.crt", "shop"),
        ],
        "/api/v1/secrets": [item("db", "shop", type="Opaque", data={"password": "c2VjcmV0"})],
        "/api/v1/pods": [item("web-1-a", "shop", metadata={"ownerReferences": [owner]})],
        "/api/v1/events": [item("e", "shop")],
        "/apis/apps/v1/deployments": [item("web", "shop", spec={"replicas": 2}, status={"replicas": 2})],
        WIDGET_LIST: [item("Big:One", size=3)],
    }


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    """The cluster that commands use."""
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("KUBERNETES_SERVICE_HOST", "HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    with ResourceApi(GROUPS, objects()) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path)))
        yield api


@pytest.fixture
def target(tmp_path):
    return tmp_path / "export"


@pytest.fixture
def export(cluster, target, capsys):
    """Runs an export into `target`; gives exit code, stdout and stderr."""

    def command(*words):
        with pytest.raises(SystemExit) as ended:
            main(["resources", "export", str(target), *words])
        out, err = capsys.readouterr()
        return SimpleNamespace(code=ended.value.code, out=out, err=err)

    return command


def files(directory):
    """Path -> content of each file below a directory."""
    return {str(p.relative_to(directory)): p.read_bytes() for p in directory.rglob("*") if p.is_file()}


def index(directory):
    return yaml.safe_load((directory / "orchestrator.yaml").read_text())


def test_each_object_that_is_not_recreated_has_its_own_file(export, target):
    result = export()

    assert result.code == 0, result.err
    assert set(files(target)) == {
        "orchestrator.yaml", "_cluster/namespaces/shop.yaml", "_cluster/namespaces/other.yaml", MAP,
        "other/configmaps/settings.yaml", "shop/secrets/db.left-out", "shop/deployments.apps/web.yaml",
        "_cluster/widgets.example.com/%42ig%3A%4Fne.yaml",
    }  # fmt: skip
    manifest = {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"replicas": 2}}
    written = yaml.safe_load((target / "shop/deployments.apps/web.yaml").read_text())
    assert written == {"apiVersion": "apps/v1", "kind": "Deployment", **manifest}
    summary, skipped, omitted = result.out.splitlines()
    assert f"7 objects of 5 kinds to {target}" in summary
    assert "2 objects" in skipped
    assert "1 Secret" in omitted


def test_the_same_cluster_gives_the_same_files_and_a_change_changes_one(export, target, cluster):
    export()
    before = files(target)
    export()
    same = files(target)
    cluster.objects["/api/v1/configmaps"][0]["data"] = {"colour": "no"}
    export()

    changed = {path for path, content in files(target).items() if content != before[path]}
    assert same == before
    assert changed == {MAP}


def test_a_deleted_object_loses_its_file_and_files_of_others_stay(export, target, cluster):
    export()
    (target / "README").write_text("mine")
    (target / ".git").mkdir()
    (target / ".git/HEAD").write_text("ref")
    del cluster.objects["/api/v1/configmaps"][0]

    export()

    assert MAP not in files(target)
    assert {"README", ".git/HEAD"} <= set(files(target))


def test_raw_has_every_object_with_all_fields(export, target):
    result = export("--raw", "-o", "json")

    assert json.loads(result.out)["createdAgain"] == 0
    written = yaml.safe_load((target / MAP).read_text())
    assert written["metadata"]["uid"] == "uid-settings"
    assert written["metadata"]["managedFields"][0]["manager"] == "kubectl"
    assert {"shop/configmaps/kube-root-ca.crt.yaml", "shop/pods/web-1-a.yaml"} <= set(files(target))
    assert not [path for path in files(target) if "events" in path]


# ---- selection --------------------------------------------------------------------------------------------------


def test_a_namespace_is_exported_with_its_own_object(export, target):
    export("--namespace", "other")

    assert set(files(target)) == {
        "orchestrator.yaml", "_cluster/namespaces/other.yaml", "other/configmaps/settings.yaml"
    }  # fmt: skip


def test_kinds_are_chosen_and_left_out_by_any_of_their_names(export, target, cluster):
    export("--kind", "cm,deploy", "--kind", "Widget", "--exclude", "example.com", "-l", "app=web")

    lists = {r.path: r.query["labelSelector"] for r in cluster.asked("GET") if "limit" in r.query}
    assert lists == {"/api/v1/configmaps": "app=web", "/apis/apps/v1/deployments": "app=web"}


@pytest.mark.parametrize(
    ("words", "error", "remedy"),
    [
        (["--kind", "deploymnts"], "--kind=deploymnts", "deployments.apps"),
        (["--exclude", "zzz"], "--exclude=zzz", "kubectl api-resources"),
        (["-n", "shpo"], 'namespace "shpo"', "kubectl get namespaces"),
        (["-l", "app web"], "app web", "role=web"),
        (["--secrets", "encrypted"], "--secrets", "--recipient"),
    ],
)
def test_invalid_selection_writes_nothing(export, target, words, error, remedy):
    result = export(*words)

    assert result.code == 2
    assert error in result.err
    assert remedy in result.err
    assert not target.exists()


# ---- Secrets ----------------------------------------------------------------------------------------------------


def test_a_secret_without_values_has_its_type_and_the_names_of_its_keys(export, target):
    export()

    assert yaml.safe_load((target / "shop/secrets/db.left-out").read_text()) == {"type": "Opaque", "keys": ["password"]}
    assert not [path for path, content in files(target).items() if b"c2VjcmV0" in content]


def test_an_encrypted_secret_can_be_read_by_its_recipient_and_stays_the_same_until_it_changes(export, target, cluster):
    key = pyrage.x25519.Identity.generate()
    words = ("--secrets", "encrypted", "--recipient", str(key.to_public()))
    path = "shop/secrets/db.yaml.age"
    export(*words)
    first = files(target)
    export(*words)
    second = files(target)
    cluster.objects["/api/v1/secrets"][0]["metadata"]["resourceVersion"] = "8"
    export(*words)

    assert yaml.safe_load(pyrage.decrypt(first[path], [key]))["data"] == {"password": "c2VjcmV0"}
    assert first == second
    assert files(target)[path] != first[path]
    assert "shop/secrets/db.left-out" not in first


def test_plain_secrets_are_only_written_where_nobody_else_can_read_them(export, target):
    target.mkdir(mode=0o755)
    refused = export("--secrets", "plain")
    target.chmod(0o700)
    export("--secrets", "plain")

    assert refused.code == 2
    assert f"chmod 700 {target}" in refused.err
    path = target / "shop/secrets/db.yaml"
    assert yaml.safe_load(path.read_text())["data"] == {"password": "c2VjcmV0"}
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


# ---- what cannot be read ----------------------------------------------------------------------------------------


def test_a_kind_that_cannot_be_read_makes_the_export_partial_and_keeps_its_old_files(export, target, cluster):
    export()
    before = files(target)
    cluster.on("GET", WIDGET_LIST, said(403, "widgets is forbidden"))

    result = export()

    assert result.code == 13
    assert re.search("NOT READ +widgets.example.com: .*forbidden", result.out)
    assert not index(target)["complete"]
    assert {path for path, content in files(target).items() if content != before[path]} == {"orchestrator.yaml"}


def test_an_api_whose_server_is_down_makes_the_export_partial_unless_it_is_left_out(export, cluster, target):
    empty = {"metadata": {"name": "example.com"}, "versions": [{"version": "v1", "freshness": "Stale"}]}
    cluster.on("GET", "/apis", ok({"kind": "APIGroupDiscoveryList", "items": [empty]}))

    partial, whole = export(), export("--exclude", "example.com")

    assert (partial.code, whole.code) == (13, 0)
    assert "  NOT READ   example.com/v1: " in partial.out


def test_without_any_permission_nothing_is_written(export, target, cluster):
    cluster.on("GET", "/api/v1/*", said(403, "forbidden"))
    cluster.on("GET", "/apis/*", said(403, "forbidden"))

    result = export()

    assert result.code == 12
    assert "cannot list" in result.err
    assert not Path(target / "orchestrator.yaml").exists()


@pytest.mark.lab_full
def test_an_api_server_that_goes_down_ends_the_export_and_the_old_one_stays(export, target, cluster):
    export()
    before = files(target)
    cluster.on("GET", "/api/v1/configmaps", HangUp())
    app = Connection(ConnectionSettings(retry_timeout_s=6.0), NullSink())

    with pytest.raises(ApiUnreachable):
        exports.export(app, exports.ExportOptions(target, ExportSelection()))

    assert {path for path, content in files(target).items() if content != before[path]} == {"orchestrator.yaml"}
    assert not index(target)["complete"]
    assert export("--kind", "cm").code == 2  # the selection of the former export is still known


# ---- the target -------------------------------------------------------------------------------------------------


def test_an_archive_has_the_same_files_and_is_the_same_each_time(export, target, cluster, tmp_path, capsys):
    archives = [tmp_path / "a.tar.zst", tmp_path / "b.tar.zst"]
    export()
    for archive in archives:
        with pytest.raises(SystemExit):
            main(["resources", "export", str(archive)])

    packed = {}
    with import_zstd().ZstdFile(archives[0]) as file, tarfile.open(fileobj=file, mode="r|") as tar:
        for entry in tar:
            packed[entry.name] = tar.extractfile(entry).read()
    assert packed == files(target)
    assert archives[0].read_bytes() == archives[1].read_bytes()
    assert not list(tmp_path.glob(".*tar*"))


def test_a_directory_with_other_files_or_another_selection_is_refused(export, target):
    target.mkdir()
    (target / "notes.txt").write_text("mine")
    other_files = export()
    (target / "notes.txt").unlink()
    export("--kind", "cm,deploy", "-l", "app=web")
    other_selection = export()

    assert (other_files.code, other_selection.code) == (2, 2)
    assert "notes.txt" in other_files.err
    assert ": --kind cm,deploy --selector app=web\n" in other_selection.err


def test_values_of_secrets_are_not_deleted_by_an_export_that_forgets_them(export, target):
    export("--secrets", "plain")
    before = files(target)

    result = export()

    assert result.code == 2
    assert re.search(f"error: {target} .*Secret", result.err)
    assert "--secrets plain" in result.err
    assert files(target) == before


def test_a_target_that_cannot_be_written_is_reported(export, target):
    target.write_text("a file")

    result = export()

    assert result.code == 2
    assert f"error: {target} is a file" in result.err

"""`resources restore` from its arguments to the objects in the cluster, against an API server on loopback."""

import json
import re
from threading import Event
from types import SimpleNamespace

import pyrage
import pytest

from orchestrator.cli.main import main
from orchestrator.local.directory_lock import locked
from tests.api.command import Command
from tests.fakes.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, SECRETS, WritableApi, item, resource
from tests.fakes.server import RETRY_TIMEOUT_S, HangUp, ok, said

SERVICES = resource("services", "Service")
ROLES = resource("clusterroles", "ClusterRole", namespaced=False)
DEFINITIONS = resource("customresourcedefinitions", "CustomResourceDefinition", namespaced=False)
GROUPS = {
    "v1": [CONFIG_MAPS, NAMESPACES, SECRETS, SERVICES],
    "apps/v1": [DEPLOYMENTS],
    "apiextensions.k8s.io/v1": [DEFINITIONS],
    "rbac.authorization.k8s.io/v1": [ROLES],
}
SETTINGS = "/api/v1/namespaces/shop/configmaps/settings"
WEB = "/apis/apps/v1/namespaces/shop/deployments/web"


def objects():
    """An application with its settings, which belong to the Deployment, and what has to be named."""
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "uid-web"}
    return {
        "/api/v1/namespaces": [item("default"), item("kube-system"), item("shop")],
        "/api/v1/configmaps": [
            item("settings", "shop", data={"colour": "yes"}, metadata={"ownerReferences": [owner]}),
            item("coredns", "kube-system", data={}),
        ],
        "/api/v1/secrets": [item("db", "shop", type="Opaque", data={"password": "c2VjcmV0"})],
        "/apis/apps/v1/deployments": [item("web", "shop", spec={"replicas": 2})],
        "/apis/rbac.authorization.k8s.io/v1/clusterroles": [item("reader", rules=[])],
    }


@pytest.fixture
def kinds():
    """The kinds that the cluster serves."""
    return GROUPS


@pytest.fixture
def stored():
    """Its objects."""
    return objects()


@pytest.fixture
def cluster(monkeypatch, tmp_path, kinds, stored):
    """The cluster that commands use."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    for name in ("KUBERNETES_SERVICE_HOST", "HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    with WritableApi(kinds, stored) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path)))
        yield api


@pytest.fixture
def run(cluster, capsys):
    """Runs a command; gives exit code, stdout and stderr."""

    def command(*words):
        with pytest.raises(SystemExit) as ended:
            main([str(word) for word in words])
        out, err = capsys.readouterr()
        return SimpleNamespace(code=ended.value.code, out=out, err=err)

    return command


@pytest.fixture
def export(run, tmp_path):
    """An export of the cluster with its Secrets."""
    assert run("resources", "export", tmp_path / "export", "--secrets", "plain").code == 0
    return tmp_path / "export"


def lose(cluster, *names):
    """Delete all objects of a namespace, and the namespace."""
    for path, items in cluster.objects.items():
        cluster.objects[path] = [
            o for o in items if o["metadata"].get("namespace") not in names and o["metadata"]["name"] not in names
        ]


def copies(tmp_path):
    """The copies of objects that a run left on this machine."""
    return [path.name for path in tmp_path.glob("**/state/**/resources/*/*") if path.name != "results.jsonl"]


def test_a_lost_namespace_comes_back_with_secrets_and_owners(cluster, run, export, tmp_path):
    lose(cluster, "shop")

    done = run("resources", "restore", export, "--namespace", "shop", "--yes", "-o", "json")

    assert done.code == 0, done.err
    assert cluster.find("/api/v1/namespaces/shop/secrets/db")[0]["data"] == {"password": "c2VjcmV0"}
    owner = cluster.find(SETTINGS)[0]["metadata"]["ownerReferences"][0]
    assert owner["uid"] == cluster.find(WEB)[0]["metadata"]["uid"] != "uid-web"
    outcomes = {o["name"]: o["outcome"] for o in json.loads(done.out)["resources"]}
    assert outcomes["deployments.apps shop/web"] == "created"
    assert copies(tmp_path) == []
    assert run("resources", "export", tmp_path / "again", "--secrets", "plain").code == 0
    assert run("resources", "diff", export, tmp_path / "again").code == 0


def test_kube_system_and_cluster_wide_roles_are_only_restored_by_name(cluster, run, export):
    lose(cluster, "coredns", "reader", "settings")

    done = run("resources", "restore", export, "--yes")

    assert done.code == 0, done.err
    assert cluster.find(SETTINGS)[0]
    assert not cluster.find("/api/v1/namespaces/kube-system/configmaps/coredns")[0]
    assert "cluster-wide roles (1 object)" in done.err
    assert "kube-system (" in done.err
    assert run("resources", "restore", export, "--kind", "clusterroles", "--yes").code == 0
    assert cluster.find("/apis/rbac.authorization.k8s.io/v1/clusterroles/reader")[0]


def test_a_namespace_is_restored_under_another_name_next_to_the_original(cluster, run, export):
    done = run("resources", "restore", export, "-n", "shop", "--rename", "shop=copy", "--yes")

    assert done.code == 0, done.err
    assert cluster.find(WEB.replace("shop", "copy"))[0]["spec"] == {"replicas": 2}
    assert cluster.find(WEB)[0]["metadata"]["uid"] == "uid-web"


@pytest.mark.parametrize(
    ("existing", "replicas", "same_object"), [("skip", 5, True), ("update", 2, True), ("recreate", 2, False)]
)
def test_existing_objects_are_kept_changed_or_recreated(cluster, run, export, existing, replicas, same_object):
    lose(cluster, "settings")
    cluster.find(WEB)[0]["spec"]["replicas"] = 5

    done = run("resources", "restore", export, "--kind", "deploy", "--existing", existing, "--yes")

    assert done.code == 0, done.err
    web = cluster.find(WEB)[0]
    assert web["spec"]["replicas"] == replicas
    assert (web["metadata"]["uid"] == "uid-web") == same_object


def test_incomplete_export_is_reported(cluster, run, tmp_path):
    cluster.objects["/apis/apps/v1/deployments"] = lambda _: said(403, "no permission")
    assert run("resources", "export", tmp_path / "partial").code == 13
    cluster.objects["/apis/apps/v1/deployments"] = []

    done = run("resources", "restore", tmp_path / "partial", "--yes")

    assert done.code == 13, done.err
    assert re.search("incomplete.* deployments.apps\n", done.err)


def test_all_refusals_are_reported_before_anything_changes(cluster, run, export, tmp_path):
    lose(cluster, "web", "settings")
    cluster.refuses = lambda request: said(422, f"{request.path.rpartition('/')[2]} is invalid", reason="Invalid")

    done = run("resources", "restore", export, "--yes")

    assert done.code == 20
    assert "2 objects" in done.err
    assert "deployments.apps shop/web: web is invalid" in done.err
    assert all("dryRun" in request.query for request in cluster.changes())
    assert copies(tmp_path) == []


def test_a_dry_run_changes_nothing_and_leaves_no_copies(cluster, run, export, tmp_path):
    lose(cluster, "shop")

    done = run("resources", "restore", export, "--dry-run")

    assert done.code == 3
    assert "would be restored (dry run)" in done.out
    assert all("dryRun" in request.query for request in cluster.changes())
    assert copies(tmp_path) == []


def test_a_restore_that_stopped_continues_with_the_objects_that_are_left(cluster, run, export, tmp_path):
    lose(cluster, "shop")
    down = [True]
    cluster.refuses = lambda request: said(401) if down[0] and _creates(request, "deployments") else None
    first = run("resources", "restore", export, "-n", "shop", "--yes")
    assert first.code != 0
    assert copies(tmp_path)
    down[0], before = False, len(cluster.changes())

    done = run("resume", "last")

    assert done.code == 0, done.err
    assert cluster.find(WEB)[0]
    later = [r.path for r in cluster.changes()[before:] if "secrets" in r.path]
    assert later == []
    assert copies(tmp_path) == []


def _creates(request, resource_name):
    return resource_name in request.path and "dryRun" not in request.query


@pytest.mark.slow
def test_a_restore_that_was_killed_is_resumed(cluster, export, tmp_path):
    lose(cluster, "shop")
    program, arrived, killed = Command(tmp_path / "kubeconfig-stub", tmp_path / "home"), Event(), Event()

    def hold(request):
        """Delay the response to the first Deployment until the process has exited."""
        if _creates(request, "deployments") and not killed.is_set():
            arrived.set()
            killed.wait(RETRY_TIMEOUT_S)
            return HangUp()
        return None

    cluster.refuses = hold
    restore = program.start("resources", "restore", str(export), "-n", "shop", "--yes")
    assert arrived.wait(RETRY_TIMEOUT_S), program.stderr
    restore.kill()
    restore.wait()
    killed.set()
    before = cluster.find(SETTINGS)[0]["metadata"]["uid"]

    program("resume", "last")

    assert cluster.find(WEB)[0]["spec"] == {"replicas": 2}
    assert cluster.find(SETTINGS)[0]["metadata"]["uid"] == before
    assert copies(tmp_path) == []


def test_copies_that_a_killed_process_left_without_a_run_are_deleted(run, export, tmp_path):
    place = tmp_path / "state" / "orchestrator" / "snapshots" / "resources"
    for name in ("killed", "in-use"):
        (place / name).mkdir(parents=True)
        (place / name / "settings-and-claims.jsonl").write_text("a Secret")

    with locked(place / "in-use"):
        assert run("resources", "restore", export, "--yes").code == 0

    assert [path.name for path in place.iterdir() if path.name in ("killed", "in-use")] == ["in-use"]


def test_undo_deletes_the_copies_and_says_what_stays(cluster, run, export, tmp_path):
    lose(cluster, "shop")
    cluster.refuses = lambda request: said(401) if _creates(request, "deployments") else None
    assert run("resources", "restore", export, "-n", "shop", "--yes").code != 0

    done = run("release", "last")

    assert done.code == 0, done.err
    assert "kubectl delete namespace shop" in done.out
    assert copies(tmp_path) == []


def write(directory, *manifests):
    """A directory with manifests that a person wrote."""
    directory.mkdir()
    for number, manifest in enumerate(manifests):
        (directory / f"{number}.json").write_text(json.dumps(manifest))
    return directory


def described(kind, name, version="v1", namespace="shop", **fields):
    place = {"namespace": namespace} if namespace else {}
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, **place}, **fields}


def gadget_and_definition(tmp_path):
    """A custom resource, and the definition of its kind."""
    spec = {
        "group": "example.com", "scope": "Namespaced", "names": {"plural": "gadgets", "kind": "Gadget"},
        "versions": [{"name": "v1", "served": True}],
    }  # fmt: skip
    definition = described("CustomResourceDefinition", "gadgets.example.com", "apiextensions.k8s.io/v1", "", spec=spec)
    return write(tmp_path / "manifests", described("Gadget", "g", "example.com/v1"), definition)


def test_custom_resources_come_after_their_crd(cluster, run, tmp_path):
    source = gadget_and_definition(tmp_path)

    done = run("resources", "restore", source, "--yes")

    assert done.code == 0, done.err
    assert "2 objects could not" not in done.err
    assert "1 object could not" in done.err
    made = [
        r.body["metadata"]["name"] for r in cluster.changes() if "fieldManager" in r.query and "dryRun" not in r.query
    ]
    assert made == ["gadgets.example.com", "g"]


@pytest.mark.parametrize(("flags", "place"), [(["-n", "shop"], "shop"), ([], "default")])
def test_an_object_without_a_namespace_goes_where_kubectl_puts_it(cluster, run, tmp_path, flags, place):
    source = write(tmp_path / "manifests", described("ConfigMap", "new", namespace="", data={"a": "b"}))

    done = run("resources", "restore", source, "--yes", *flags)

    assert done.code == 0, done.err
    assert cluster.find(f"/api/v1/namespaces/{place}/configmaps/new")[0]["data"] == {"a": "b"}


def test_a_kind_that_the_cluster_does_not_have_is_refused(cluster, run, tmp_path):
    source = write(tmp_path / "manifests", described("Gadget", "g", "example.com/v1"))

    done = run("resources", "restore", source, "--yes")

    assert done.code == 20
    assert "gadget.example.com shop/g: the cluster does not serve this kind" in done.err


def test_a_kind_whose_api_server_is_down_is_refused_with_that_reason(cluster, run, tmp_path):
    versions = [{"version": "v1", "resources": [], "freshness": "Stale"}]
    groups = [{"metadata": {"name": "down.example.com"}, "versions": versions}]
    cluster.on("GET", "/apis", ok({"kind": "APIGroupDiscoveryList", "items": groups}))
    source = write(tmp_path / "manifests", described("Gadget", "g", "down.example.com/v1"))

    done = run("resources", "restore", source, "--yes")

    assert done.code == 20
    assert "gadget.down.example.com shop/g: " in done.err


def test_a_kind_whose_crd_is_not_selected_is_refused_with_the_way_to_restore_that(cluster, run, tmp_path):
    source = gadget_and_definition(tmp_path)

    done = run("resources", "restore", source, "--yes", "--namespace", "shop")

    assert done.code == 20
    assert "gadgets.example.com shop/g: the cluster does not serve this kind" in done.err
    assert "--kind customresourcedefinitions" in done.err
    assert cluster.find("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/gadgets.example.com")[0] is None


def test_a_name_that_only_the_check_uses_is_not_a_reason_to_refuse(cluster, run, export):
    """Some names are derived from the contents, as for an IPAddress, or are validated by a CRD's rule."""
    lose(cluster, "settings")
    refused = 'Deployment.apps "orchestrator-restore-check" is invalid: metadata.name: Invalid value'
    cluster.refuses = lambda r: said(422, refused, reason="Invalid") if r.path.endswith("-check") else None

    done = run("resources", "restore", export, "--kind", "deploy", "--existing", "recreate", "--yes")

    assert done.code == 0, done.err
    assert "1 object could not" in done.err


def test_a_refusal_reports_the_field_and_not_the_name_that_the_check_used(cluster, run, export):
    lose(cluster, "settings")
    refused = 'Deployment.apps "orchestrator-restore-check" is invalid: spec.replicas: Invalid value: -1'
    cluster.refuses = lambda _: said(422, refused, reason="Invalid")

    done = run("resources", "restore", export, "--kind", "deploy", "--existing", "recreate", "--yes")

    assert done.code == 20
    assert "deployments.apps shop/web: spec.replicas: Invalid value: -1\n" in done.err


def test_an_object_of_an_old_version_is_restored_in_the_one_that_the_cluster_serves(cluster, run, tmp_path):
    source = write(tmp_path / "manifests", described("Deployment", "old", "apps/v1beta2"))

    done = run("resources", "restore", source, "--yes")

    assert done.code == 0, done.err
    assert "1 object: apps/v1beta2 → apps/v1" in done.err
    assert cluster.find(WEB.replace("web", "old"))[0]["apiVersion"] == "apps/v1"


def test_encrypted_secrets_need_an_identity(cluster, run, tmp_path):
    key = pyrage.x25519.Identity.generate()
    (tmp_path / "key").write_text(str(key))
    (tmp_path / "key").chmod(0o600)
    target = tmp_path / "encrypted"
    assert run("resources", "export", target, "--secrets", "encrypted", "--recipient", key.to_public()).code == 0
    lose(cluster, "db")

    without = run("resources", "restore", target, "--yes")
    done = run("resources", "restore", target, "--yes", "--identity", tmp_path / "key")

    assert without.code == 2
    assert "shop/secrets/db.yaml.age is encrypted" in without.err
    assert done.code == 0, done.err
    assert cluster.find("/api/v1/namespaces/shop/secrets/db")[0]["data"] == {"password": "c2VjcmV0"}


def test_an_object_whose_owner_is_not_restored_is_reported(cluster, run, export):
    lose(cluster, "web", "settings")

    done = run("resources", "restore", export, "--exclude", "deploy", "--yes")

    assert done.code == 13
    assert "partly" in done.out
    assert "FAILED  configmaps shop/settings: its owner Deployment web does not exist" in done.out
    assert cluster.find(SETTINGS)[0]


def test_an_object_that_is_being_deleted_is_refused(cluster, run, export):
    cluster.find(WEB)[0]["metadata"]["deletionTimestamp"] = "2026-12-01T00:00:00Z"

    done = run("resources", "restore", export, "--existing", "update", "--yes")

    assert done.code == 20
    assert "deployments.apps shop/web: it is being deleted" in done.err


def test_a_namespace_that_is_being_deleted_is_refused_in_a_line(cluster, run, export):
    lose(cluster, "web", "settings")
    cluster.find("/api/v1/namespaces/shop")[0]["metadata"]["deletionTimestamp"] = "2026-12-01T00:00:00Z"

    done = run("resources", "restore", export, "--yes")

    assert done.code == 20
    assert done.err == (
        "error: namespace shop is being deleted; nothing was changed\n"
        "hint: wait until it is gone: kubectl wait --for=delete namespace/shop --timeout=5m\n"
        f"hint: orchestrator resources restore {export} --yes --skip-rejected\n"
    )


def test_an_object_that_is_in_two_files_is_reported_with_a_hint_that_helps(cluster, run, tmp_path):
    settings = described("ConfigMap", "settings")

    source = write(tmp_path / "manifests", settings, settings)

    done = run("resources", "restore", source, "--yes")

    assert done.code == 2
    twice = f"configmaps shop/settings would be restored twice, from {source}/0.json and {source}/1.json"
    assert twice in done.err
    assert "twice" in done.err


@pytest.mark.parametrize(
    "manifest",
    [
        described("Service", "web", spec="x"),
        described("RoleBinding", "web", "rbac.authorization.k8s.io/v1", subjects=["web"]),
        described("Deployment", "web", "apps/v1", metadata={"name": "web", "ownerReferences": ["x"]}),
        described(
            "CustomResourceDefinition", "gadgets.example.com", "apiextensions.k8s.io/v1", "",
            spec={"group": "example.com", "scope": "", "names": {"plural": "gadgets", "kind": "G"}, "versions": None},
        ),
    ],
)  # fmt: skip
def test_a_field_of_a_wrong_type_is_reported_with_its_file(cluster, run, tmp_path, manifest):
    source = write(tmp_path / "manifests", manifest)

    done = run("resources", "restore", source, "--rename", "shop=copy", "--yes")

    assert done.code == 2
    assert re.search(f"error: {source}/0.json: .*{manifest['kind']}.* type", done.err)
    assert cluster.changes() == []


def test_a_service_is_recreated_although_its_node_port_is_taken_until_then(cluster, run, tmp_path):
    lose(cluster, "settings")
    spec = {"ports": [{"port": 80, "nodePort": 30080}]}
    cluster.objects["/api/v1/services"] = [item("web", "shop", spec=spec)]
    source = write(tmp_path / "manifests", described("Service", "web", spec=spec))
    taken = said(422, "provided port is already allocated", reason="Invalid")
    cluster.refuses = lambda r: taken if "dryRun" in r.query and r.body["spec"] == spec else None

    done = run("resources", "restore", source, "--existing", "recreate", "--yes")

    assert done.code == 0, done.err
    service = cluster.find("/api/v1/namespaces/shop/services/web")[0]
    assert (service["spec"], service["metadata"]["uid"] == "uid-web") == (spec, False)


def test_the_api_server_refuses_a_service_with_ports_of_a_wrong_type(cluster, run, tmp_path):
    lose(cluster, "settings")
    cluster.objects["/api/v1/services"] = [item("web", "shop")]
    source = write(tmp_path / "manifests", described("Service", "web", spec={"ports": [80]}))
    refused = said(422, ".spec.ports[0]: expected map", reason="Invalid")
    cluster.refuses = lambda r: refused if r.body["spec"] == {"ports": [80]} else None

    done = run("resources", "restore", source, "--existing", "recreate", "--yes")

    assert done.code == 20
    assert "services shop/web: .spec.ports[0]: expected map" in done.err


def test_refusals_by_the_namespace_of_the_check_do_not_count(cluster, run, export):
    lose(cluster, "shop")
    cluster.refuses = lambda r: said(403, "exceeded quota", reason="Forbidden") if "/default/" in r.path else None

    done = run("resources", "restore", export, "-n", "shop", "--yes")

    assert done.code == 0, done.err
    assert "3 objects could not" in done.err


def test_an_export_with_nothing_but_roles_says_what_to_name(run, tmp_path):
    role = described("ClusterRole", "reader", "rbac.authorization.k8s.io/v1", "", rules=[])

    done = run("resources", "restore", write(tmp_path / "manifests", role), "--yes")

    assert done.code == 2
    assert "cluster-wide roles" in done.err


def test_an_export_without_anything_to_restore_says_why(run, tmp_path):
    (tmp_path / "empty").mkdir()
    assert run("resources", "export", tmp_path / "secrets", "--kind", "secrets").code == 0

    empty, secrets = (run("resources", "restore", tmp_path / name, "--yes") for name in ("empty", "secrets"))

    assert (empty.code, secrets.code) == (2, 2)
    assert "empty has nothing to restore\n" in empty.err
    assert "--secrets" in secrets.err


def test_secrets_without_values_are_left_out_and_reported(cluster, run, tmp_path):
    assert run("resources", "export", tmp_path / "export").code == 0
    lose(cluster, "db", "web")

    done = run("resources", "restore", tmp_path / "export", "--yes")

    assert done.code == 13
    assert "partly" in done.out
    assert "FAILED  secrets shop/db:" in done.out
    assert re.search("1 Secret .*: shop/db", done.err)
    assert not cluster.find("/api/v1/namespaces/shop/secrets/db")[0]


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["-n", "shpo"], "shop?"),
        (["--exclude", "secret,deploymnt"], "--exclude=deploymnt"),
        (["--rename", "shop"], "OLD=NEW"),
        (["--rename", "shop=a,shop=b"], "a and b"),
        (["--rename", "shop=Shop"], "shop=Shop"),
        (["--rename", "shop=kube-system", "--all"], "twice"),
    ],
)
def test_wrong_arguments_are_refused_in_a_line(cluster, run, export, words, error):
    done = run("resources", "restore", export, "--yes", *words)

    assert done.code == 2
    assert error in done.err
    assert cluster.changes() == []

"""`etcd extract`: object references, suggestions, and the temporary API server's output."""

import json

import pytest

from orchestrator.commands.etcd.drill.extract import (
    Extracted,
    NotFound,
    Selection,
    clean_namespace,
    find_similar,
    has_kind,
    parse_namespace,
    parse_object,
    parse_selection,
)
from orchestrator.errors import BackupError, BadUsage, FactUnreadable
from orchestrator.maintenance.backups.format.contents import parse_key

KEYS = tuple(
    parse_key(f"/registry/{path}".encode())
    for path in (
        "deployments/shop/web",
        "services/specs/shop/web",
        "deployments/shop/api",
        "deployments/stage/web",
        "secrets/shop/db",
        "example.com/widgets/shop/w1",
        "minions/node-1",
    )
)
KINDS = "@@served\n deployments deploy apps/v1 true Deployment\n widgets example.com/v1 true Widget\n"


def failed(said):
    return f"{KINDS}@@said\n {said}\n@@ended\n"


# ---- meant ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "path", "found"),
    [
        ("deployment", "shop/web", Selection("deployment", "shop", "web")),
        ("deployments.v1.apps", "shop/web", Selection("deployments.v1.apps", "shop", "web")),
        ("node", "node-1", Selection("node", "", "node-1")),
        ("clusterrole", "system:node", Selection("clusterrole", "", "system:node")),
    ],
)
def test_object_reference_is_parsed(kind, path, found):
    assert parse_selection(kind, path) == found


@pytest.mark.parametrize(
    ("kind", "path"),
    [
        ("deploy,svc", "shop/web"), ("", "shop/web"), ("-A", "shop/web"), ("deploy", ""), ("deploy", "shop/"),
        ("deploy", "/web"), ("deploy", "a/b/c"), ("deploy", "shop/we b"), ("deploy/web", "shop/web"),
    ],
)  # fmt: skip
def test_invalid_reference_is_refused(kind, path):
    with pytest.raises(BadUsage, match="invalid object"):
        parse_selection(kind, path)


@pytest.mark.parametrize(
    ("kind", "fits"),
    [
        ("Deployment", True), ("deployments", True), ("deployments.apps", True), ("deployment.v1.apps", True),
        ("deployments.example.com", False), ("deploy", False), ("service", False),
    ],
)  # fmt: skip
def test_kind_matches_by_name_and_group(kind, fits):
    assert has_kind(KEYS[0], kind) is fits


@pytest.mark.parametrize("kind", ["widgets", "widgets.example.com", "widgets.v1.example.com"])
def test_custom_resources_are_known_by_their_resource(kind):
    assert has_kind(KEYS[5], kind)


# ---- around ---------------------------------------------------------------------------------------------------


def test_object_exists_regardless_of_the_kinds_spelling():
    assert find_similar(KEYS, Selection("deploy", "shop", "web")).name_found
    assert find_similar(KEYS, Selection("no", "", "node-1")).name_found


def test_similar_name_of_the_same_kind_is_suggested():
    found = find_similar(KEYS, Selection("deployment", "shop", "wbe"))

    assert (found.name_found, found.same_name, found.similar_name) == (False, (), ("Deployment shop/web",))
    assert found.text.endswith(" Deployment shop/web")


def test_same_name_in_another_namespace_is_suggested():
    found = find_similar(KEYS, Selection("deployment", "prod", "web"))

    assert found.text.endswith(" Deployment shop/web, Deployment stage/web")


def test_all_kinds_are_suggested_for_a_short_name():
    found = find_similar(KEYS, Selection("deploy", "", "web"))

    assert found.same_name == ("Deployment shop/web", "Service shop/web", "Deployment stage/web")


def test_other_kinds_are_suggested_if_the_kind_has_no_match():
    assert find_similar(KEYS, Selection("secret", "shop", "web")).same_name[0] == "Deployment shop/web"


def test_no_similar_names():
    assert "no similar" in find_similar(KEYS, Selection("deployment", "shop", "zzzzzz")).text


def test_suggestions_are_limited():
    keys = [parse_key(f"/registry/pods/ns{n}/web".encode()) for n in range(50)]

    assert len(find_similar(keys, Selection("pod", "x", "web")).same_name) == 5


# ---- answers --------------------------------------------------------------------------------------------------

WEB = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "shop", "name": "web"}}
WANTED = Selection("deploy", "shop", "web")


def answer(body):
    return "@@ready\n 1.0\n@@object\n" + "".join(f" {line}\n" for line in body.splitlines()) + "@@ended\n"


def test_the_object_comes_back_as_it_is():
    assert parse_object(answer(json.dumps(WEB, indent=4)), WANTED, "cp-1") == WEB


def test_section_marker_inside_an_object_is_preserved():
    odd = {**WEB, "data": {"a": "x\n@@failed start\n"}}

    assert parse_object(answer(json.dumps(odd)), WANTED, "cp-1") == odd


@pytest.mark.parametrize(
    "body", ["", "null", "[]", "{}", '{"metadata": null}', '{"metadata": {"name": "x"', '{"metadata": []}']
)
def test_malformed_object_is_unreadable(body):
    with pytest.raises(FactUnreadable):
        parse_object(answer(body), WANTED, "cp-1")


def test_cluster_scoped_kind_takes_no_namespace():
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-1"}}

    with pytest.raises(BadUsage, match=r"Node node-1 .*cluster-scoped") as caught:
        parse_object(answer(json.dumps(node)), Selection("no", "shop", "node-1"), "cp-1")
    assert "no node-1" in caught.value.remedy


def test_a_binary_that_is_missing_is_reported():
    with pytest.raises(BadUsage, match=r"kube-apiserver .* cp-1"):
        parse_object("@@missing kube-apiserver\n", WANTED, "cp-1")


def test_a_server_that_did_not_start_is_a_failure_of_the_backup():
    with pytest.raises(BackupError, match="kube-apiserver failed: bad flag"):
        parse_object("@@failed server\n bad\n flag\n", WANTED, "cp-1")
    with pytest.raises(BackupError, match="did not finish"):
        parse_object("@@ready\n 1.0\n", WANTED, "cp-1")


def test_missing_object_uses_the_servers_resource_name():
    said = 'Error from server (NotFound): deployments.apps "web" not found'

    assert parse_object(failed(said), WANTED, "cp-1") == NotFound("deployments.apps")


def test_a_namespace_that_is_missing_is_not_taken_for_the_object():
    said = 'Error from server (NotFound): namespaces "-" not found'

    assert parse_object(failed(said), Selection("deploy", "", "web"), "cp-1") == NotFound("deploy")
    missing = parse_object(
        failed('Error from server (NotFound): namespaces "x" not found'), Selection("ns", "", "x"), "cp-1"
    )
    assert missing == NotFound("namespaces")


@pytest.mark.parametrize(("kind", "offered"), [("depl", "deployments"), ("wigdets", "widgets"), ("zzz", "verify")])
def test_unknown_kind_is_a_usage_error(kind, offered):
    said = f'error: the server doesn\'t have a resource type "{kind}"'

    with pytest.raises(BadUsage, match=f"no kind '{kind}'") as caught:
        parse_object(failed(said), Selection(kind, "shop", "web"), "cp-1")
    assert offered in caught.value.remedy


def test_decryption_failure_suggests_encryption_config():
    said = "Error from server (InternalError): Internal error occurred: no matching prefix found"

    with pytest.raises(BackupError, match="no matching prefix") as caught:
        parse_object(failed(said), Selection("secret", "shop", "db"), "cp-1")
    assert "--encryption-config" in caught.value.remedy


# ---- all of a namespace -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("words", "found"),
    [
        (("", "", "shop"), Selection("", "shop", "")),
        (("secrets", "", "shop"), Selection("secrets", "shop", "")),
        (("secret", "db", "shop"), Selection("secret", "shop", "db")),
    ],
)
def test_namespace_flag_works_as_in_kubectl(words, found):
    assert parse_selection(*words) == found


def whole(*objects, said="", namespace=True):
    items = json.dumps({"kind": "List", "items": objects})
    itself = f"@@namespace\n {json.dumps({'kind': 'Namespace'})}\n" if namespace else ""
    served = "@@served\n deployments deploy apps/v1 true Deployment\n"
    return f"{itself}@@objects\n {items}\n{served}@@said\n {said}\n@@ended\n"


def test_a_namespace_comes_with_all_its_objects_itself_first():
    found = parse_namespace(whole(WEB, said="error: a webhook"), Selection("", "shop", ""), "cp-1")

    assert ([each["kind"] for each in found.manifests], found.why_incomplete) == (
        ["Namespace", WEB["kind"]],
        "error: a webhook",
    )
    assert found.resources == {("apps/v1", "Deployment"): "deployments"}


def test_objects_that_must_not_be_applied_are_listed_instead():
    owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "1", "controller": True}
    metadata = {"name": "db-1", "namespace": "shop", "ownerReferences": [owner]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {}}
    state = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
    done = {"completionTime": "2026-12-01T00:00:00Z"}
    run = {"apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "deploy"}, "status": done}

    found = clean_namespace(Extracted((pod, state, run)))

    assert [each["kind"] for each in found.manifests] == ["ConfigMap"]
    assert {note.partition(":")[0] for note in found.notes if "omitted" in note} == {"Pod db-1", "PipelineRun deploy"}


def test_namespace_object_is_omitted_for_a_single_kind():
    assert parse_namespace(whole(WEB), Selection("deploy", "shop", ""), "cp-1").manifests == (WEB,)


def test_a_namespace_of_which_nothing_can_be_read_says_why():
    with pytest.raises(BackupError, match="did not finish"):
        parse_namespace("@@ready\n 1.0\n", Selection("", "shop", ""), "cp-1")
    with pytest.raises(FactUnreadable, match="namespace shop"):
        parse_namespace("@@objects\n {\n@@served\n@@said\n", Selection("", "shop", ""), "cp-1")


@pytest.mark.parametrize("error", ["", "error: a webhook"])
def test_deprecation_warning_does_not_make_a_namespace_incomplete(error):
    said = f"Warning: v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice\n {error}"

    assert parse_namespace(whole(WEB, said=said), Selection("", "shop", ""), "cp-1").why_incomplete == error

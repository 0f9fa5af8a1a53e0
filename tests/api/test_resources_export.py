"""An export of a real control plane: the same each time, and kubectl applies it as it is."""

import re
import subprocess

import pytest

from lab.api import objects

pytestmark = pytest.mark.api

OWN = "export"
#: Texts that YAML could take for something else, or change.
AWKWARD = {
    "boolean": "yes", "number": "1e3", "octal": "0o17", "time": "12:30", "empty": "", "null": "~",
    "tabs": "\ta\n\tb\n", "lines": "a\n\n  b \nc", "trailing": "a\n\n\n", "leading": "  a\nb",
    "scripts": "Ünïcödé 漢字 🙂",
    "comment": "a # b", "colon": "a: b", "carriage": "a\r\nb", "large": "x" * 1_000_000,
}  # fmt: skip
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "gadgets.export.example.com"},
    "spec": {
        "group": "export.example.com",
        "scope": "Namespaced",
        "names": {"plural": "gadgets", "kind": "Gadget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": SCHEMA}],
    },
}


def described(kind, name, version="v1", **fields):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": OWN}, **fields}


@pytest.fixture(scope="module")
def filled(plane, load):
    """A control plane with an application, awkward texts and a custom resource."""
    load.create(objects.namespace(OWN))
    objects.ensure_account(load, OWN)
    rule = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}
    load.create(
        DEFINITION,
        objects.deployment("web", 2, namespace=OWN),
        described("ConfigMap", "awkward", data=AWKWARD),
        described("Secret", "db", data={"password": "c2VjcmV0"}),
        described("Service", "web", spec={"selector": {"app": "web"}, "ports": [{"port": 80}]}),
        described("Role", "team:reader", "rbac.authorization.k8s.io/v1", rules=[rule]),
    )
    gadget = described("Gadget", "g", "export.example.com/v1", size=1.5, on=True, empty={})
    path = f"/apis/export.example.com/v1/namespaces/{OWN}/gadgets"
    load.wait("the custom resource", lambda: load.attempt("POST", path, gadget)[0] in (201, 409))
    load.wait(
        "the pods",
        lambda: load.get(f"/apis/apps/v1/namespaces/{OWN}/deployments/web")["status"].get("readyReplicas") == 2,
    )
    return plane


def files(directory):
    return {str(p.relative_to(directory)): p.read_bytes() for p in directory.rglob("*") if p.is_file()}


def manifests(directory):
    """The files without comments, which say who manages the fields, and without the identity of the cluster."""
    return {path: re.sub(rb"(?m)^(# |cluster: ).*\n", b"", content) for path, content in files(directory).items()}


@pytest.mark.essential
def test_two_exports_are_identical_and_kubectl_applies_them_unchanged(filled, load, orchestrator, tmp_path):
    first, second, third = (tmp_path / name for name in ("first", "second", "third"))
    orchestrator("resources", "export", str(first))
    orchestrator("resources", "export", str(second))
    own = first / OWN
    load.delete([
        f"/api/v1/namespaces/{OWN}/configmaps/awkward", f"/api/v1/namespaces/{OWN}/services/web",
        f"/apis/export.example.com/v1/namespaces/{OWN}/gadgets/g",
        f"/apis/rbac.authorization.k8s.io/v1/namespaces/{OWN}/roles/team:reader",
    ])  # fmt: skip

    applied = subprocess.run(
        [filled.kubectl, f"--kubeconfig={filled.kubeconfig}", "apply", "--server-side", "-R", "-f", own],
        capture_output=True, text=True, check=False,
    )  # fmt: skip

    assert applied.returncode == 0, applied.stderr
    orchestrator("resources", "export", str(third))
    assert files(first) == files(second)
    assert manifests(first) == manifests(third)  # kubectl manages the fields now
    assert {path for path in files(own) if path.endswith(".yaml")} == {
        "configmaps/awkward.yaml", "deployments.apps/web.yaml", "gadgets.export.example.com/g.yaml",
        "roles.rbac.authorization.k8s.io/team%3Areader.yaml", "services/web.yaml",
    }  # fmt: skip
    assert load.get(f"/api/v1/namespaces/{OWN}/configmaps/awkward")["data"] == AWKWARD

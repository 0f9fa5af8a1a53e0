"""The objects of a namespace in the form of an export."""

import pytest

from orchestrator.errors import BadUsage
from orchestrator.maintenance.exports.read_export import read_export
from orchestrator.maintenance.exports.write_objects import open_new_export, write_objects

RESOURCES = {("v1", "Namespace"): "namespaces", ("apps/v1", "Deployment"): "deployments", ("v1", "Pod"): "pods"}


def stored(version, kind, name, **metadata):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "uid": "u", **metadata}}


CONTROLLER = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "controller": True}
OBJECTS = [
    stored("v1", "Namespace", "shop"),
    stored("apps/v1", "Deployment", "web", namespace="shop"),
    stored("v1", "Pod", "web-1", namespace="shop", ownerReferences=[CONTROLLER]),
]


def write(target, **options):
    with open_new_export(target) as writer:
        return write_objects(writer, OBJECTS, RESOURCES, namespace="shop", **options)


def test_recreated_objects_are_skipped_and_the_rest_can_be_applied(tmp_path):
    count = write(tmp_path / "shop", raw=False, why_incomplete="")

    export = read_export(tmp_path / "shop")
    assert count == 2
    assert (export.index["complete"], export.index["selection"]) == (True, {"namespaces": ["shop"]})
    assert [found.path for found in export.objects()] == [
        "_cluster/namespaces/shop.yaml", "shop/deployments.apps/web.yaml",
    ]  # fmt: skip
    assert all("uid" not in found.manifest["metadata"] for found in export.objects())


def test_raw_objects_are_unchanged_and_errors_are_in_the_index(tmp_path):
    write(tmp_path / "shop.tar.zst", raw=True, why_incomplete="a webhook")

    export = read_export(tmp_path / "shop.tar.zst")
    assert sorted(found.manifest["kind"] for found in export.objects()) == ["Deployment", "Namespace", "Pod"]
    assert (export.index["complete"], export.index["unread"]) == (False, {"objects": "a webhook"})


def test_another_export_is_not_replaced(tmp_path):
    write(tmp_path / "shop", raw=False, why_incomplete="")

    with pytest.raises(BadUsage, match="already"):
        open_new_export(tmp_path / "shop")

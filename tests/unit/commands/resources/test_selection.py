"""Which kinds an export reads."""

import pytest

from orchestrator.commands.resources.export.selection import ExportSelection, choose_types, relevant_failures
from orchestrator.errors import BadUsage
from orchestrator.kube.discovery import Discovery, ResourceType

ALL = frozenset({"create", "get", "list"})
READ = frozenset({"get", "list"})


def kind(full_name, *, namespaced=True, verbs=ALL):
    name, _, group = full_name.partition(".")
    return ResourceType(group, "v1", name, name.removesuffix("s").title(), namespaced=namespaced, verbs=verbs)


CLUSTER = Discovery(
    types=(
        kind("componentstatuses", namespaced=False, verbs=READ), kind("events"), kind("namespaces", namespaced=False),
        kind("nodes", namespaced=False), kind("pods"), kind("deployments.apps"),
        kind("pods.metrics.k8s.io", verbs=READ),
    ),
    failed={"example.com/v1": "down", "custom.metrics.k8s.io/v1": "down"},
)  # fmt: skip


@pytest.mark.parametrize(
    ("selection", "names"),
    [
        (ExportSelection(), ["namespaces", "nodes", "pods", "deployments.apps"]),
        (ExportSelection(kinds=("pods",)), ["pods"]),
        (ExportSelection(kinds=("events", "pods.metrics.k8s.io")), ["events", "pods.metrics.k8s.io"]),
        (ExportSelection(kinds=("apps",)), ["deployments.apps"]),
        (ExportSelection(kinds=("example.com",)), []),
        (ExportSelection(excluded=("pod", "apps", "example.com")), ["namespaces", "nodes"]),
        (ExportSelection(namespaces=("shop",)), ["namespaces", "pods", "deployments.apps"]),
        (ExportSelection(namespaces=("shop",), selector="a=b"), ["pods", "deployments.apps"]),
    ],
)
def test_kinds_are_chosen_by_name_by_group_and_by_namespace(selection, names):
    assert [known.full_name for known in choose_types(CLUSTER, selection)] == names


def test_an_unknown_kind_is_refused_with_similar_ones():
    with pytest.raises(BadUsage, match="--kind=deploymentz") as caught:
        choose_types(CLUSTER, ExportSelection(kinds=("deploymentz",)))

    assert "deployments.apps" in caught.value.remedy


@pytest.mark.parametrize(
    ("selection", "failed"),
    [
        (ExportSelection(), {"example.com/v1": "down"}),
        (ExportSelection(excluded=("example.com",)), {}),
        (ExportSelection(kinds=("pods",)), {}),
        (ExportSelection(kinds=("custom.metrics.k8s.io",)), {"custom.metrics.k8s.io/v1": "down"}),
    ],
)
def test_an_api_that_is_down_matters_if_it_would_be_exported(selection, failed):
    assert relevant_failures(CLUSTER.failed, selection) == failed

"""Which objects of an export are restored."""

import pytest

from orchestrator.commands.resources.restore.selection import (
    RestoreSelection,
    check_names,
    is_selected,
    opt_in_category,
)
from orchestrator.errors import BadUsage
from orchestrator.kube.discovery import ResourceType


def known(name, group="", *, namespaced=True):
    return ResourceType(group, "v1", name, name.removesuffix("s").title(), namespaced=namespaced, verbs=frozenset())


DEPLOYMENTS = known("deployments", "apps")
ROLES = known("clusterroles", "rbac.authorization.k8s.io", namespaced=False)
WEBHOOKS = known("validatingwebhookconfigurations", "admissionregistration.k8s.io", namespaced=False)
APIS = known("apiservices", "apiregistration.k8s.io", namespaced=False)


@pytest.mark.parametrize(
    ("selection", "kind", "namespace", "selected"),
    [
        (RestoreSelection(), DEPLOYMENTS, "shop", True),
        (RestoreSelection(), ROLES, "", True),
        (RestoreSelection(namespaces=("shop",)), DEPLOYMENTS, "shop", True),
        (RestoreSelection(namespaces=("shop",)), DEPLOYMENTS, "other", False),
        (RestoreSelection(namespaces=("shop",)), ROLES, "", False),
        (RestoreSelection(namespaces=("shop",), kinds=("clusterroles",)), ROLES, "", True),
        (RestoreSelection(kinds=("apps",)), DEPLOYMENTS, "shop", True),
        (RestoreSelection(kinds=("clusterroles",)), DEPLOYMENTS, "shop", False),
        (RestoreSelection(excluded=("deployments",)), DEPLOYMENTS, "shop", False),
    ],
)
def test_options_select_objects(selection, kind, namespace, selected):
    assert is_selected(selection, kind, namespace) == selected


@pytest.mark.parametrize(
    ("selection", "kind", "namespace", "what"),
    [
        (RestoreSelection(), DEPLOYMENTS, "shop", ""),
        (RestoreSelection(), DEPLOYMENTS, "kube-system", "kube-system"),
        (RestoreSelection(kinds=("deployments",)), DEPLOYMENTS, "kube-system", "kube-system"),
        (RestoreSelection(namespaces=("kube-system",)), DEPLOYMENTS, "kube-system", ""),
        (RestoreSelection(everything=True), DEPLOYMENTS, "kube-system", ""),
        (RestoreSelection(), ROLES, "", "cluster-wide roles"),
        (RestoreSelection(kinds=("clusterroles",)), ROLES, "", ""),
        (RestoreSelection(), WEBHOOKS, "", "webhooks and admission policies"),
        (RestoreSelection(), APIS, "", "aggregated APIs"),
    ],
)
def test_sensitive_kinds_must_be_selected_explicitly(selection, kind, namespace, what):
    assert opt_in_category(selection, kind, namespace) == what


@pytest.mark.parametrize(
    ("selection", "renamed", "error", "remedy"),
    [
        (RestoreSelection(namespaces=("shop", "shpo")), (), "--namespace=shpo", "did you mean shop?"),
        (RestoreSelection(), ("other",), "--rename=other", "the export contains kube-system, shop"),
        (
            RestoreSelection(namespaces=("shop",)),
            ("kube-system",),
            "--rename=kube-system",
            "add --namespace kube-system",
        ),
        (RestoreSelection(kinds=("deploymnt",)), (), "--kind=deploymnt", "did you mean deployments.apps?"),
        (RestoreSelection(excluded=("deploymnt",)), (), "--exclude=deploymnt", "did you mean deployments.apps?"),
    ],
)
def test_unknown_name_is_refused_with_suggestions(selection, renamed, error, remedy):
    with pytest.raises(BadUsage, match=error) as refused:
        check_names(selection, renamed, {"shop", "kube-system"}, [DEPLOYMENTS], [DEPLOYMENTS, ROLES])

    assert refused.value.remedy == remedy


def test_a_kind_of_the_cluster_that_the_export_does_not_have_can_be_excluded():
    check_names(RestoreSelection(("shop",), ("apps",), ("clusterroles",)), ("shop",), {"shop"}, [DEPLOYMENTS], [ROLES])

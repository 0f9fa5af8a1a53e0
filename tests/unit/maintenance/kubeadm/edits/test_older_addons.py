"""Addons that are older than kubeadm, as in a trial: what its templates have changed since is not an edit."""

import copy

from orchestrator.maintenance.kubeadm.edits import objects
from orchestrator.maintenance.kubeadm.edits.settings import differences
from orchestrator.maintenance.kubeadm.edits.survey import without_old_templates
from orchestrator.maintenance.kubeadm.edits.unplanned import ComparedState, find_unplanned
from tests.fakes.site_edits import kubeadms_addon

OLD = {"coredns": kubeadms_addon("coredns", "1.12.0"), "kube-proxy": kubeadms_addon("kube-proxy", "1.33.4")}
#: With `dns.imageTag` in kubeadm's configuration, only the template of CoreDNS changes.
NEW = {"coredns": kubeadms_addon("coredns", "1.12.0"), "kube-proxy": kubeadms_addon("kube-proxy", "1.34.3")}
NEW["coredns"]["spec"]["template"]["spec"]["containers"][0]["ports"] = [{"name": "liveness-probe"}]


def test_coredns_with_a_pinned_tag_has_no_edits():
    found = [each for name in OLD for each in differences(name, OLD[name], NEW[name])]

    assert {each.target for each in found} == set(OLD)
    assert without_old_templates(found, OLD) == ()


def test_coredns_with_a_pinned_tag_does_not_stop_the_run():
    assert find_unplanned(ComparedState(OLD, NEW), ComparedState(NEW, NEW), ()) == {}


def test_role_that_was_deleted_after_the_plan_is_reported():
    role = {"kind": "ClusterRole", "metadata": {"name": "system:coredns"}}
    new = NEW | {"coredns": kubeadms_addon("coredns", "1.12.1"), objects.COREDNS_ROLE: role}
    before = ComparedState(OLD | {objects.COREDNS_ROLE: {}}, new)

    assert list(find_unplanned(before, ComparedState(new, new), ())) == [objects.COREDNS_ROLE]


def test_image_of_kube_proxy_that_was_set_by_hand_hides_no_change_of_coredns():
    image = {"f:spec": {"f:template": {"f:spec": {"f:containers": {'k:{"name":"kube-proxy"}': {"f:image": {}}}}}}}
    current = copy.deepcopy(OLD)
    current["kube-proxy"]["metadata"]["managedFields"] = [{"manager": "kubectl-set", "fieldsV1": image}]
    found = [each for name in current for each in differences(name, current[name], NEW[name])]

    edits = without_old_templates(found, current)
    unplanned = find_unplanned(ComparedState(current, NEW), ComparedState(NEW, NEW), ())

    assert {edit.target for edit in edits} == set(unplanned) == {"coredns", "kube-proxy"}

"""What is gone at which version."""

import re

import pytest

from orchestrator.kube.metrics import object_counts, requested_deprecated_apis
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm import removed_apis
from orchestrator.maintenance.kubeadm.removed_apis import RemovedFeature


@pytest.mark.parametrize(
    ("argument", "target", "since"),
    [
        ("--containerd=/run/containerd/containerd.sock", "1.37.2", "1.37"),
        ("--containerd", "1.37.2", "1.37"),
        ("--global_housekeeping_interval=1m", "1.37.2", "1.37"),
        ("--containerd=/run/containerd/containerd.sock", "1.36.3", ""),
        ("--pod-infra-container-image=registry.k8s.io/pause:3.10", "1.35.0", "1.35"),
        ("--pod-infra-container-image=registry.k8s.io/pause:3.10", "1.37.2", "1.35"),
        ("--pod-infra-container-image=registry.k8s.io/pause:3.10", "1.34.9", ""),
        ("--keep-terminated-pod-volumes", "1.31.0", "1.31"),
        ("--cloud-config=/etc/cloud", "1.34.0", "1.34"),
        ("--housekeeping-interval=10s", "1.37.2", ""),
        ("--containerd-address=x", "1.37.2", ""),
        ("--concurrent-service-syncs=2", "1.37.2", ""),
        ("/usr/bin/kubelet", "1.37.2", ""),
    ],
)
def test_a_flag_of_the_kubelet_stops_working_at_its_minor_and_after_it(argument, target, since):
    found = removed_apis.removed_flags([argument], parse(target))

    assert [each.since for each in found] == ([since] if since else [])
    assert all(each.name.startswith("--") and "=" not in each.name and "_" not in each.name for each in found)


def test_each_component_has_flags_of_its_own():
    arguments = ["kube-controller-manager", "--concurrent-service-syncs=2", "--containerd=x"]

    assert removed_apis.removed_flags(arguments, parse("1.37.0"), "kube-controller-manager") == (
        RemovedFeature("--concurrent-service-syncs", "1.37"),
    )
    assert removed_apis.removed_flags(arguments, parse("1.37.0"), "kube-scheduler") == ()


def test_repeated_flag_is_reported_once():
    found = removed_apis.removed_flags(
        ["--machine-id-file=a", "--boot-id-file=b", "--machine-id-file=c"], parse("1.38.0")
    )

    assert [each.name for each in found] == ["--machine-id-file", "--boot-id-file"]


@pytest.mark.parametrize(
    ("gate", "target", "since"),
    [
        ("SidecarContainers", "1.37.0", "1.37"),
        ("SidecarContainers", "1.36.3", ""),
        ("HonorPVReclaimPolicy", "1.36.0", "1.36"),
        ("HonorPVReclaimPolicy", "1.35.4", ""),
        ("AppArmor", "1.37.2", "1.33"),
        ("KubeletInUserNamespace", "1.37.2", ""),
        ("DynamicResourceAllocation", "1.37.2", ""),
        ("DynamicResourceAllocation", "1.38.0-rc.0", "1.38"),
        ("NodeLocalCRISocket", "1.37.2", ""),
    ],
)
def test_a_feature_gate_is_unknown_at_its_minor_and_after_it(gate, target, since):
    found = removed_apis.rejected_gates({gate: True}, parse(target))

    assert found == ((RemovedFeature(gate, since),) if since else ())


@pytest.mark.parametrize(
    ("target", "found"),
    [
        ("1.33.4", ()),
        ("1.34.3", (RemovedFeature("NodeSwap", "1.34", locked_value=True),)),
        ("1.37.2", (RemovedFeature("NodeSwap", "1.34", locked_value=True),)),
        ("1.38.0", (RemovedFeature("NodeSwap", "1.38"),)),
    ],
)
def test_a_feature_gate_is_locked_before_it_is_removed(target, found):
    assert removed_apis.rejected_gates({"NodeSwap": False}, parse(target)) == found


def test_kubeadm_has_gates_of_its_own():
    names = dict.fromkeys(("NodeLocalCRISocket", "RootlessControlPlane", "EtcdLearnerMode", "SidecarContainers"), True)

    assert removed_apis.rejected_gates(names, parse("1.37.2"), kubeadm=True) == (
        RemovedFeature("NodeLocalCRISocket", "1.37"),
        RemovedFeature("EtcdLearnerMode", "1.33"),
    )
    assert removed_apis.rejected_gates(names, parse("1.36.3"), kubeadm=True) == (
        RemovedFeature("EtcdLearnerMode", "1.33"),
    )


@pytest.mark.parametrize(
    ("name", "target", "since", "instead"),
    [
        ("storage.k8s.io/v1beta1/volumeattributesclasses", "1.37.2", "1.37", "storage.k8s.io/v1"),
        ("storage.k8s.io/v1beta1/volumeattributesclasses", "1.36.3", "", ""),
        ("storage.k8s.io/v1beta1/csistoragecapacities", "1.26.2", "", ""),
        ("scheduling.k8s.io/v1alpha2/workloads", "1.37.0", "1.37", "scheduling.k8s.io/v1beta1"),
        ("scheduling.k8s.io/v1alpha2", "1.37.0", "1.37", "scheduling.k8s.io/v1beta1"),
        ("flowcontrol.apiserver.k8s.io/v1beta3/flowschemas", "1.32.0", "1.32", "flowcontrol.apiserver.k8s.io/v1"),
        ("networking.k8s.io/v1alpha1/clustercidrs", "1.37.0", "1.29", ""),
        ("networking.k8s.io/v1alpha1/ipaddresses", "1.33.0", "1.33", "networking.k8s.io/v1"),
        ("certificates.k8s.io/v1alpha1/podcertificaterequests", "1.35.0", "1.35", "certificates.k8s.io/v1beta1"),
        ("resource.k8s.io/v1beta1/resourceclaims", "1.38.0", "1.38", "resource.k8s.io/v1"),
        ("resource.k8s.io/v1beta1/resourceclaims", "1.37.2", "", ""),
        ("v1/endpoints", "1.37.2", "", ""),
        ("apps/v1/deployments", "1.37.2", "", ""),
    ],
)
def test_an_api_version_is_gone_at_its_minor_and_after_it(name, target, since, instead):
    found = removed_apis.apis([name, name], parse(target))

    assert found == ((RemovedFeature(name, since, instead),) if since else ())


def test_tables_are_well_formed_and_have_no_duplicates():
    gates = [gate for names in removed_apis.GATES.values() for gate in names]
    flags = [(name, flag) for name, lists in removed_apis.FLAGS.items() for flags in lists.values() for flag in flags]
    apis = [api for lists in removed_apis.APIS.values() for api in lists]

    locked = [gate for names in removed_apis.LOCKED.values() for gate in names]

    assert all(len(set(each)) == len(each) for each in (gates, locked, flags, apis))
    assert set(locked) >= removed_apis.LOCKED_TO_FALSE
    assert all(
        list(lists) == sorted(lists)
        for lists in (removed_apis.GATES, removed_apis.LOCKED, removed_apis.APIS, *removed_apis.FLAGS.values())
    )
    assert all(re.fullmatch(r"--[a-z][a-z0-9-]+", flag) for _, flag in flags)
    assert all(re.fullmatch(r"[A-Za-z0-9]+", gate) for gate in (*gates, *locked))
    assert all(re.fullmatch(r"[a-z.0-9]+/v\d\w*(/[a-z]+)?", api) for api in apis)


@pytest.mark.parametrize(
    ("now", "target", "kinds"),
    [
        ("1.36.3", "1.37.2", ["podgroups 1.37", "workloads 1.37"]),
        ("1.34.1", "1.36.3", ["storageversionmigrations 1.35", "workloads 1.36"]),
        ("1.37.0", "1.37.2", []),
    ],
)
def test_unreadable_kinds_cover_the_whole_upgrade_path(now, target, kinds):
    found = removed_apis.unreadable_kinds(parse(now), parse(target))

    assert [f"{each.name.partition('.')[0]} {each.since}" for each in found] == kinds


def test_object_counts_are_read_from_both_metrics():
    metrics = """# TYPE apiserver_resource_objects gauge
apiserver_resource_objects{group="scheduling.k8s.io",resource="workloads"} 3
apiserver_storage_objects{resource="podgroups.scheduling.k8s.io"} 1e+01
apiserver_storage_objects{resource="pods"} -1
other{resource="x"} 1
"""

    assert object_counts(metrics) == {
        "workloads.scheduling.k8s.io": 3,
        "podgroups.scheduling.k8s.io": 10,
        "pods": -1,
    }


def test_removed_apis_cover_only_the_upgrade_path():
    assert "networking.k8s.io/v1beta1/servicecidrs" in removed_apis.apis_removed_between(
        parse("1.36.3"), parse("1.37.2")
    )
    assert "scheduling.k8s.io/v1alpha1" not in removed_apis.apis_removed_between(parse("1.36.3"), parse("1.37.2"))
    assert "scheduling.k8s.io/v1alpha1" in removed_apis.apis_removed_between(parse("1.35.0"), parse("1.37.2"))
    assert removed_apis.apis_removed_between(parse("1.37.0"), parse("1.37.2")) == ()


def test_requested_deprecated_apis_are_parsed():
    metrics = """apiserver_requested_deprecated_apis{group="batch",removed_release="1.25",resource="cronjobs",version="v1beta1"} 1
apiserver_requested_deprecated_apis{group="",removed_release="",resource="componentstatuses",version="v1"} 1
apiserver_requested_deprecated_apis{group="policy",removed_release="1.25",resource="podsecuritypolicies",version="v1beta1"} 0
"""  # noqa: E501

    assert requested_deprecated_apis(metrics) == ("batch/v1beta1/cronjobs@1.25", "v1/componentstatuses@")

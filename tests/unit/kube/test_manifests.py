"""What is left of an object so that it can be applied again, and what has to stay."""

import copy

import pytest

from orchestrator.kube.manifests import in_order, is_recreated_by_kubernetes, is_runtime_state, prepare_for_apply

SERVERS = {
    "uid": "u-1",
    "resourceVersion": "17",
    "generation": 2,
    "creationTimestamp": "2027-01-15T02:00:00Z",
    "managedFields": [{"manager": "kubectl"}],
    "selfLink": "/api/v1",
    "deletionTimestamp": "2027-01-15T02:00:00Z",
    "deletionGracePeriodSeconds": 30,
}


def stored(kind, version="v1", metadata=None, **fields):
    """As a server has it."""
    return {
        "apiVersion": version,
        "kind": kind,
        "metadata": {"name": "x", "namespace": "shop", **SERVERS, **(metadata or {})},
        **fields,
    }


def made(*words, **fields):
    return prepare_for_apply(stored(*words, **fields))


def test_only_server_written_fields_are_removed():
    subject = stored("ConfigMap", metadata={"labels": {"app": "x"}}, data={"a": ""}, status={"phase": "x"})
    before = copy.deepcopy(subject)

    found = prepare_for_apply(subject)

    metadata = {"name": "x", "namespace": "shop", "labels": {"app": "x"}}
    assert found.manifest == {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": ""}}
    assert found.notes == ()
    assert subject == before


def test_what_is_empty_on_purpose_is_not_cleaned_away():
    spec = {"template": {"spec": {"volumes": [{"name": "tmp", "emptyDir": {}}]}}, "paused": False, "replicas": 0}

    assert made("Deployment", "apps/v1", spec=spec).manifest["spec"] == spec


def test_an_object_without_metadata_or_with_a_scalar_where_a_map_is_expected_is_left_as_it_is():
    assert prepare_for_apply({"kind": "Odd", "spec": "text"}).manifest == {
        "kind": "Odd",
        "spec": "text",
        "metadata": {},
    }


def test_owner_references_are_removed_with_a_note():
    owners = [{"kind": "Deployment", "name": "web", "uid": "gone"}]

    found = made("ReplicaSet", "apps/v1", metadata={"ownerReferences": owners})

    assert "ownerReferences" not in found.manifest["metadata"]
    (note,) = found.notes
    assert "Deployment web" in note


def test_owners_are_known_by_name():
    role = {"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "gone", "blockOwnerDeletion": True}
    owners = [role, {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "gone", "controller": True}]

    found = made("Secret", metadata={"ownerReferences": owners})

    assert found.restore_metadata["ownerReferences"] == [
        {"apiVersion": "v1", "kind": "ConfigMap", "name": "a"},
        {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": True},
    ]


def manager(name, operation="Apply", **fields):
    """An entry of `managedFields`."""
    entry = {"manager": name, "operation": operation, "apiVersion": "v1", "time": "2027-01-15T02:00:00Z"}
    return {**entry, "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {f"f:{name}": {} for name in fields}}, **fields}


def test_tools_that_apply_keep_their_fields_and_times_and_statuses_do_not_matter():
    entries = [manager("helm"), manager("flux"), manager("kubectl-edit", "Update"), manager("a", subresource="status")]

    found = made("ConfigMap", metadata={"managedFields": entries})

    assert [entry["manager"] for entry in found.restore_metadata["managedFields"]] == ["flux", "helm"]
    assert all("time" not in entry for entry in found.restore_metadata["managedFields"])


def test_finalizers_are_kept_with_a_note():
    found = made("Widget", "example.com/v1", metadata={"finalizers": ["example.com/wait"]})

    assert found.manifest["metadata"]["finalizers"] == ["example.com/wait"]
    (note,) = found.notes
    assert "example.com/wait" in note


def test_only_regenerated_annotations_are_removed():
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": "{}", "deployment.kubernetes.io/revision": "3"}

    alone = made("Deployment", "apps/v1", metadata={"annotations": dict(annotations)})
    others = made("Deployment", "apps/v1", metadata={"annotations": {**annotations, "team": "a"}})

    assert "annotations" not in alone.manifest["metadata"]
    assert others.manifest["metadata"]["annotations"] == {"team": "a"}


def test_a_template_that_was_never_created_has_no_time_of_creation():
    spec = {"template": {"metadata": {"creationTimestamp": None, "labels": {"a": "b"}}}}

    assert made("Deployment", "apps/v1", spec=spec).manifest["spec"]["template"]["metadata"] == {"labels": {"a": "b"}}


def test_a_service_gets_another_address_and_keeps_its_node_ports():
    spec = {
        "clusterIP": "10.0.0.7",
        "clusterIPs": ["10.0.0.7"],
        "healthCheckNodePort": 31000,
        "ports": [{"port": 80, "nodePort": 30080}],
    }

    found = made("Service", spec=spec)

    assert found.manifest["spec"] == {"healthCheckNodePort": 31000, "ports": [{"port": 80, "nodePort": 30080}]}
    assert "10.0.0.7" in found.notes[0]


@pytest.mark.parametrize("spec", [{"clusterIP": "None", "clusterIPs": ["None"]}, {"type": "ExternalName"}])
def test_a_service_without_an_address_stays_so(spec):
    found = made("Service", spec=spec)

    assert (found.manifest["spec"], found.notes) == (spec, ())


def test_a_service_keeps_the_address_that_a_person_chose():
    """Kubelets have that of the cluster's DNS in their settings."""
    spec = {"clusterIP": "10.96.0.10", "clusterIPs": ["10.96.0.10"], "healthCheckNodePort": 31000}
    chosen = manager("kubeadm", "Update", clusterIP="", healthCheckNodePort="")

    found = made("Service", metadata={"managedFields": [chosen]}, spec=dict(spec))

    assert (found.manifest["spec"], found.notes) == (spec, ())


def test_an_address_in_a_manifest_that_a_person_wrote_stays():
    manifest = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "x"}, "spec": {"clusterIP": "10.96.0.10"}}

    assert prepare_for_apply(manifest).manifest == manifest


def test_service_with_an_empty_address_has_no_note():
    assert made("Service", spec={"clusterIP": ""}).notes == ()


def test_a_job_loses_the_selector_that_was_made_from_its_uid():
    labels = {"controller-uid": "u", "batch.kubernetes.io/controller-uid": "u", "job-name": "x", "app": "x"}
    template = {"metadata": {"labels": dict(labels)}, "spec": {}}
    subject = {"selector": {"matchLabels": {"controller-uid": "u"}}, "template": template}

    found = made("Job", "batch/v1", metadata={"labels": dict(labels)}, spec=subject)

    assert found.manifest["spec"] == {"template": {"metadata": {"labels": {"app": "x"}}, "spec": {}}}
    assert found.manifest["metadata"]["labels"] == {"app": "x"}
    assert len(found.notes) == 1


def test_a_job_with_a_selector_of_its_own_keeps_it():
    spec = {"manualSelector": True, "selector": {"matchLabels": {"a": "b"}}}

    assert made("Job", "batch/v1", spec=spec).manifest["spec"] == spec


def test_a_kind_of_the_same_name_in_another_group_is_another_kind():
    spec = {"selector": {"a": "b"}}

    assert made("Job", "batch.example.com/v1", spec=spec).manifest["spec"] == spec


def test_pod_loses_its_node():
    assert made("Pod", spec={"nodeName": "n", "containers": [], "ephemeralContainers": [{}]}).manifest["spec"] == {
        "containers": []
    }


def test_a_pvc_keeps_its_volume_because_another_one_would_be_empty():
    annotations = {"pv.kubernetes.io/bind-completed": "yes", "pv.kubernetes.io/bound-by-controller": "yes"}

    found = made("PersistentVolumeClaim", metadata={"annotations": annotations}, spec={"volumeName": "pv-7"})

    assert found.manifest["spec"] == {"volumeName": "pv-7"}
    assert "annotations" not in found.manifest["metadata"]
    assert "pv-7" in found.notes[0]
    assert made("PersistentVolumeClaim", spec={}).notes == ()


def test_volume_can_bind_to_a_pvc_of_the_same_name():
    claim = {"namespace": "shop", "name": "data", "uid": "u", "resourceVersion": "3"}

    found = made("PersistentVolume", spec={"claimRef": claim})

    assert found.manifest["spec"]["claimRef"] == {"namespace": "shop", "name": "data"}
    assert found.notes == ()


def test_reapplied_volume_keeps_its_disk():
    """It may be in use by the cluster that it was read from."""
    metadata = {"annotations": {"pv.kubernetes.io/provisioned-by": "x"}, "finalizers": ["external-provisioner"]}

    found = made("PersistentVolume", metadata=metadata, spec={"persistentVolumeReclaimPolicy": "Delete"})

    assert found.manifest["spec"] == {"persistentVolumeReclaimPolicy": "Retain"}
    assert found.manifest["metadata"].keys() == {"name", "namespace"}
    assert found.restore_metadata == {"reclaimPolicy": "Delete"}


@pytest.mark.parametrize(
    ("kind", "version", "status", "finished"),
    [
        ("Job", "batch/v1", {"conditions": [{"type": "Complete", "status": "True"}]}, True),
        ("Job", "batch/v1", {"conditions": [{"type": "Failed", "status": "True"}]}, True),
        ("Job", "batch/v1", {"conditions": [{"type": "Suspended", "status": "True"}]}, False),
        ("Job", "batch/v1", {"active": 1}, False),
        ("Pod", "v1", {"phase": "Succeeded"}, True),
        ("Pod", "v1", {"phase": "Running"}, False),
    ],
)
def test_finished_objects_are_marked(kind, version, status, finished):
    assert made(kind, version, spec={}, status=status).restore_metadata.get("finished", False) == finished


def test_only_service_account_tokens_lose_their_data():
    annotations = {"kubernetes.io/service-account.name": "a", "kubernetes.io/service-account.uid": "u"}
    token = "kubernetes.io/service-account-token"

    found = made("Secret", metadata={"annotations": annotations}, type=token, data={"token": "eA=="})
    opaque = made("Secret", type="Opaque", data={"a": "eA=="})

    assert "data" not in found.manifest
    assert found.manifest["metadata"]["annotations"] == {"kubernetes.io/service-account.name": "a"}
    assert "token" in found.notes[0]
    assert opaque.manifest["data"] == {"a": "eA=="}


# ---- what Kubernetes creates again ------------------------------------------------------------------------------

POD = {"addresses": [{"ip": "10.0.0.1", "targetRef": {"kind": "Pod"}}]}
RBAC = {"labels": {"kubernetes.io/bootstrapping": "rbac-defaults"}}
TOKEN = {"name": "ci-token-x7k2p", "annotations": {"kubernetes.io/service-account.name": "ci"}}
OWN = {"type": "kubernetes.io/service-account-token"}
BUNDLE = "certificates.k8s.io/v1"


def controlled_by(version, kind):
    return {"ownerReferences": [{"apiVersion": version, "kind": kind, "controller": True}]}


@pytest.mark.parametrize(
    ("kind", "version", "metadata", "fields"),
    [
        ("Pod", "v1", controlled_by("apps/v1", "ReplicaSet"), {}),
        ("Job", "batch/v1", controlled_by("batch/v1", "CronJob"), {}),
        ("PodCertificateRequest", "certificates.k8s.io/v1", {"ownerReferences": [{"kind": "Pod"}]}, {}),
        ("PersistentVolumeClaim", "v1", controlled_by("v1", "Pod"), {}),
        ("Pod", "v1", {"annotations": {"kubernetes.io/config.mirror": "x"}}, {}),
        ("Event", "v1", {}, {}),
        ("ConfigMap", "v1", {"name": "kube-root-ca.crt"}, {}),
        ("ConfigMap", "v1", {"name": "extension-apiserver-authentication", "namespace": "kube-system"}, {}),
        ("ServiceAccount", "v1", {"name": "default"}, {"secrets": []}),
        ("Secret", "v1", TOKEN, OWN),
        ("Secret", "v1", {}, {"type": "bootstrap.kubernetes.io/token"}),
        ("Service", "v1", {"name": "kubernetes", "namespace": "default"}, {}),
        (
            "Endpoints",
            "v1",
            {"name": "kubernetes", "namespace": "default"},
            {"subsets": [{"addresses": [{"ip": "1"}]}]},
        ),
        ("Endpoints", "v1", {}, {"subsets": [POD]}),
        ("EndpointSlice", "discovery.k8s.io/v1", {"name": "kubernetes", "namespace": "default"}, {}),
        ("ClusterRole", "rbac.authorization.k8s.io/v1", {**RBAC, "managedFields": [{"manager": "kube-apiserver"}]}, {}),
        ("ClusterTrustBundle", BUNDLE, {}, {"spec": {"signerName": "kubernetes.io/kube-apiserver-serving"}}),
    ],
)
def test_what_kubernetes_creates_is_recognized(kind, version, metadata, fields):
    assert is_recreated_by_kubernetes(stored(kind, version, {"managedFields": None, **metadata}, **fields))


@pytest.mark.parametrize(
    ("kind", "version", "metadata", "fields"),
    [
        ("Pod", "v1", {"ownerReferences": [{"kind": "ConfigMap"}]}, {}),
        ("Widget", "example.com/v1", {}, {}),
        ("Pod", "v1", controlled_by("apps.kruise.io/v1beta1", "StatefulSet"), {}),
        ("ReplicaSet", "apps/v1", controlled_by("argoproj.io/v1alpha1", "Rollout"), {}),
        ("ConfigMap", "v1", controlled_by("apps/v1", "Deployment"), {}),
        ("CiliumEndpoint", "cilium.io/v2", controlled_by("v1", "Pod"), {}),
        ("Secret", "v1", {"ownerReferences": [{"kind": "RabbitmqCluster", "controller": True}]}, {}),
        ("PersistentVolumeClaim", "v1", {"ownerReferences": [{"kind": "StatefulSet", "controller": True}]}, {}),
        ("ConfigMap", "v1", {"name": "extension-apiserver-authentication"}, {}),
        ("ServiceAccount", "v1", {"name": "default"}, {"imagePullSecrets": [{"name": "registry"}]}),
        ("ServiceAccount", "v1", {"name": "default", "annotations": {"role": "x"}}, {}),
        ("Secret", "v1", {**TOKEN, "name": "ci"}, OWN),
        ("Secret", "v1", {**TOKEN, "name": "ci-token-admin"}, OWN),
        ("Service", "v1", {"name": "kubernetes"}, {}),
        ("Endpoints", "v1", {}, {"subsets": [POD, {"addresses": [{"ip": "192.0.2.1"}]}]}),
        ("EndpointSlice", "discovery.k8s.io/v1", {}, {}),
        ("ClusterTrustBundle", BUNDLE, {}, {"spec": {"trustBundle": "…"}}),
        ("ClusterRole", "rbac.authorization.k8s.io/v1", {**RBAC, "managedFields": [{"manager": "kubectl-edit"}]}, {}),
    ],
)
def test_what_people_made_or_changed_is_kept(kind, version, metadata, fields):
    assert not is_recreated_by_kubernetes(stored(kind, version, {"managedFields": None, **metadata}, **fields))


@pytest.mark.parametrize(
    ("kind", "spec", "state"),
    [
        ("IPAMBlock", {"allocations": [0, None], "cidr": "10.244.0.0/26"}, True),
        ("IPAMHandle", {"handleID": "k8s-pod-network.1", "block": {}}, True),
        ("BlockAffinity", {"node": "n1", "state": "confirmed"}, True),
        ("LogicalVolume", {"nodeName": "n1"}, True),
        ("CiliumIdentity", {}, True),
        ("IPPool", {"cidr": "10.244.0.0/16", "nodeSelector": "all()"}, False),
        ("Cluster", {"affinity": {"podAntiAffinityType": "required"}, "node": {"count": 3}}, False),
    ],
)
def test_the_state_of_pods_and_nodes_is_recognized_by_its_fields(kind, spec, state):
    assert is_runtime_state({"kind": kind, "spec": spec}) == state


def test_selectors_of_a_pod_lose_only_what_the_server_added():
    written = {"key": "tenant", "operator": "NotIn", "values": ["other"]}
    same = {"key": "tenant", "operator": "In", "values": ["a"]}
    different = {**same, "operator": "NotIn"}

    def pod(matching, mismatching):
        match = {"matchLabelKeys": ["tenant"], "labelSelector": matching}
        mismatch = {"mismatchLabelKeys": ["tenant"], "labelSelector": {"matchExpressions": mismatching}}
        affinity = {
            "podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [match]},
            "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"podAffinityTerm": mismatch}]},
        }
        return {"topologySpreadConstraints": [match], "affinity": affinity}

    found = made(
        "Pod", metadata={"labels": {"tenant": "a"}}, spec=pod({"matchExpressions": [same]}, [written, different])
    )

    assert found.manifest["spec"] == pod({}, [written])


# ---- a namespace ------------------------------------------------------------------------------------------------


def item(kind, name, **more):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "uid": f"uid-{name}"}, **more}


def test_dependencies_come_first_and_pods_last():
    kinds = ["Pod", "Deployment", "Secret", "Namespace", "ServiceAccount"]

    found = [each["kind"] for each in in_order([item(kind, "a") for kind in kinds])]

    assert found == ["Namespace", "ServiceAccount", "Secret", "Deployment", "Pod"]


def test_a_namespace_is_left_with_its_name_and_labels():
    found = prepare_for_apply(
        item("Namespace", "shop", spec={"finalizers": ["kubernetes"]}, status={"phase": "Active"})
    )

    assert found.manifest == {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}

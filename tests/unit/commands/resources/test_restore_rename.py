"""Objects in a namespace with another name."""

from orchestrator.commands.resources.restore.rename import rename, without_health_check_port

NAMES = {"shop": "copy"}


def described(kind, namespace="shop", version="v1", **fields):
    place = {"namespace": namespace} if namespace else {}
    return {"apiVersion": version, "kind": kind, "metadata": {"name": "a", **place}, **fields}


def test_other_namespaces_stay_as_they_are():
    manifest = described("Service", "other", spec={"ports": [{"port": 80, "nodePort": 30080}]})

    assert rename(manifest, NAMES) == manifest


def test_a_namespace_gets_its_new_name_without_the_label_of_the_old_one():
    labels = {"kubernetes.io/metadata.name": "shop", "team": "a"}
    manifest = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", "labels": labels}}

    assert rename(manifest, NAMES)["metadata"] == {"name": "copy", "labels": {"team": "a"}}


def test_addresses_node_ports_and_volumes_stay_with_the_original():
    address = {"clusterIP": "10.96.0.10", "clusterIPs": ["10.96.0.10"]}
    spec = {"type": "NodePort", "healthCheckNodePort": 3, "ports": [{"port": 80, "nodePort": 30080}], **address}
    service = rename(described("Service", spec=spec), NAMES)
    without_ports = rename(described("Service", spec={"type": "ExternalName"}), NAMES)
    headless = rename(described("Service", spec={"clusterIP": "None"}), NAMES)
    claim = rename(described("PersistentVolumeClaim", spec={"volumeName": "pv-1", "accessModes": []}), NAMES)

    assert service["metadata"]["namespace"] == "copy"
    assert service["spec"] == {"type": "NodePort", "ports": [{"port": 80}]}
    assert headless["spec"] == {"clusterIP": "None"}
    assert without_ports["spec"] == {"type": "ExternalName"}
    assert claim["spec"] == {"accessModes": []}


def test_empty_fields_are_left_to_the_api_server():
    service = described("Service", spec={"type": "ExternalName", "ports": None})

    assert rename(service, NAMES)["spec"] == {"type": "ExternalName", "ports": []}
    assert rename(described("PersistentVolumeClaim"), NAMES)["spec"] == {}
    assert rename(described("PersistentVolume", ""), NAMES) == described("PersistentVolume", "")


def test_references_to_the_namespace_follow():
    account, user = {"kind": "ServiceAccount", "name": "a", "namespace": "shop"}, {"kind": "User", "name": "shop"}
    binding = described("ClusterRoleBinding", "", "rbac.authorization.k8s.io/v1", subjects=[account, user])
    volume = described("PersistentVolume", "", spec={"claimRef": {"namespace": "shop", "name": "data"}})
    free = described("PersistentVolume", "", spec={})

    assert rename(binding, NAMES)["subjects"] == [{**account, "namespace": "copy"}, user]
    assert rename(volume, NAMES)["spec"]["claimRef"] == {"namespace": "copy", "name": "data"}
    assert rename(free, NAMES) == free


def test_without_new_names_an_object_stays_as_it_is():
    manifest = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}

    assert rename(manifest, {}) == manifest


def test_service_accounts_that_are_bound_as_users_or_groups_follow():
    def subjects(namespace):
        return [
            {"kind": "Group", "name": f"system:serviceaccounts:{namespace}"},
            {"kind": "User", "name": f"system:serviceaccount:{namespace}:shop"},
            {"kind": "Group", "name": "system:serviceaccounts:shop-2"},
            {"kind": "Group", "name": "system:serviceaccounts"},
        ]

    binding = described("RoleBinding", version="rbac.authorization.k8s.io/v1", subjects=subjects("shop"))

    assert rename(binding, NAMES)["subjects"] == subjects("copy")


def test_service_that_loses_its_health_check_port_keeps_its_node_ports():
    ports = [{"port": 80, "nodePort": 30080}]
    service = described("Service", spec={"ports": ports, "healthCheckNodePort": 30081})

    assert without_health_check_port(service)["spec"] == {"ports": ports}

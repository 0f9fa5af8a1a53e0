"""Which nodes and applications a copy has."""

from orchestrator.commands.rehearse.copy_plan import MAX_PODS_PER_NODE, plan
from orchestrator.commands.rehearse.production import CONTROL_PLANE, Production, ProductionNode


def planes(count):
    return [ProductionNode(f"cp{n}", "1.36.3", {CONTROL_PLANE: ""}) for n in range(count)]


def workers(count, **labels):
    return [ProductionNode(f"{'-'.join(labels.values()) or 'w'}{n}", "1.36.3", labels) for n in range(count)]


def application(name, replicas=1, kind="Deployment", namespace="shop", **pod):
    spec = {"template": {"spec": pod}} | ({} if kind == "DaemonSet" else {"replicas": replicas})
    return {"kind": kind, "metadata": {"namespace": namespace, "name": name}, "spec": spec}


def test_a_copy_has_one_worker_of_each_type_first():
    known = Production("prod", [*planes(3), *workers(8, disk="ssd"), *workers(1, disk="hdd")])
    copy = plan(known, "copy", 5)
    assert {name: node.name for name, node in copy.nodes.items()} == {
        "copy-control-plane": "cp0", "copy-control-plane2": "cp1", "copy-control-plane3": "cp2",
        "copy-worker": "ssd0", "copy-worker2": "hdd0",
    }  # fmt: skip


def test_every_node_maps_to_a_copy_of_its_type():
    known = Production("prod", [*planes(1), *workers(3, disk="ssd"), *workers(3, disk="hdd"), *workers(1, disk="tape")])
    copy = plan(known, "copy", 3)
    assert copy.copy_by_node["ssd2"] == copy.copy_by_node["ssd0"] == "copy-worker"
    assert copy.copy_by_node["hdd2"] == "copy-worker2"
    assert copy.copy_by_node["tape0"] in ("copy-worker", "copy-worker2")


def test_there_is_at_least_one_node_of_each_role():
    known = Production("prod", [*planes(3), *workers(2)])
    assert list(plan(known, "copy", 1).nodes) == ["copy-control-plane", "copy-worker"]
    assert list(plan(Production("prod", planes(1)), "copy", 5).nodes) == ["copy-control-plane"]


def test_cordoned_nodes_are_copied_last():
    cordoned = ProductionNode("old", "1.36.3", cordoned=True)
    copy = plan(Production("prod", [*planes(1), cordoned, *workers(2)]), "copy", 3)
    assert [node.name for node in copy.nodes.values()] == ["cp0", "w0", "w1"]


def test_a_copy_begins_with_the_oldest_version_of_a_control_plane():
    nodes = [ProductionNode(version, version, {CONTROL_PLANE: ""}) for version in ("1.36.10", "1.36.9")]
    assert plan(Production("prod", nodes), "copy", 5).version == "1.36.9"


def test_workloads_with_pdbs_come_first_if_there_is_no_room_for_all():
    guarded = application("guarded", MAX_PODS_PER_NODE)
    other, everywhere = application("other", namespace="blog"), application("logs", kind="DaemonSet", namespace="logs")
    known = Production(
        "prod", [*planes(1), *workers(1)], applications=[other, guarded, everywhere],
        budgets=[{"metadata": {"namespace": "shop", "name": "guarded"}}],
    )  # fmt: skip
    copy = plan(known, "copy", 5)
    assert copy.applications == [guarded, everywhere]
    assert copy.omitted_workload_count == 1


def test_omitted_workload_takes_no_room():
    oversized = application("oversized", MAX_PODS_PER_NODE + 1)
    small = application("small", namespace="blog")
    budget = {"metadata": {"namespace": "shop", "name": "oversized"}}
    known = Production("prod", [*planes(1), *workers(1)], applications=[oversized, small], budgets=[budget])
    assert plan(known, "copy", 5).applications == [small]


def pinned_to(node):
    term = {
        "matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}],
        "matchExpressions": [
            {"key": "kubernetes.io/hostname", "operator": "In", "values": [node, "unknown"]},
            {"key": "kubernetes.io/hostname", "operator": "Exists"},
            {"key": "role", "operator": "In", "values": ["worker"]},
        ],
    }
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    return application("db", nodeSelector={"kubernetes.io/hostname": node, "role": "worker"}, affinity=affinity)


def test_node_name_is_only_replaced_where_it_selects_a_node():
    copy = plan(Production("prod", [*planes(1), ProductionNode("worker", "1.36.3")]), "copy", 5)
    namesake = application("worker", namespace="worker")
    namesake["spec"]["template"]["metadata"] = {"labels": {"app": "worker"}}

    assert copy.with_copy_node_names([namesake, pinned_to("worker")]) == [namesake, pinned_to("copy-worker")]

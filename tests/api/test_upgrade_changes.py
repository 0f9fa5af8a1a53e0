"""Random edits of everything that an upgrade writes, against the real kubeadm of two versions and a real API server.

Each edit comes with its own check of whether it is still there, which does not use the program's comparison.
"""

import json
import random

import pytest

from orchestrator.commands.upgrade.edits import read_edits, with_edits
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.kubeadm.edits import patches, queries, survey
from orchestrator.maintenance.kubeadm.edits.comparison_steps import read_state
from orchestrator.maintenance.kubeadm.edits.put_back_steps import WRITE_OBJECTS
from orchestrator.maintenance.kubeadm.edits.settings import describe
from orchestrator.maintenance.kubeadm.edits.unplanned import find_unplanned
from tests.fakes.kubeadm_cluster import EDITS, KubeadmCluster
from tests.fakes.kubeadmhost import NEW, NODE
from tests.fakes.situations import at
from tests.fakes.situations import plane as control_plane_node

pytestmark = pytest.mark.api
SEEDS = range(6)


@pytest.fixture
def cluster(plane, tmp_path):
    made = KubeadmCluster(tmp_path, plane)
    yield made
    made.remove()


def plan(cluster):
    facts = at(control_plane_node(NODE), parse(cluster.version))
    found = read_edits(cluster, [facts], cluster.kubeadm_configuration(), (Stage(parse(NEW), workers=True),), "")
    everything = found.nodes[NODE] | found.addons
    assert (everything.problem, found.rejected_addons) == ("", {})
    return found, everything


def state(cluster):
    return read_state(cluster, NODE, f"v{cluster.version}")


def announced(found, *, keeps_edits):
    return with_edits(UpgradeNode(NODE, control_plane=True), found, keeps_edits=keeps_edits).announced


def edit_randomly(cluster, seed):
    """Each edit is drawn for one of three seeds in a row, with different companions each time."""
    names = sorted(EDITS)
    random.Random(seed // 3).shuffle(names)
    chosen = {name: EDITS[name] for name in names[seed % 3 :: 3]}
    for edit in chosen.values():
        edit.make(cluster)
    assert [name for name, edit in chosen.items() if not edit.is_there(cluster)] == []
    return chosen


def test_unedited_cluster_gets_no_finding_before_or_after_its_upgrade(cluster):
    _, everything = plan(cluster)
    before = state(cluster)

    cluster.upgrade()

    assert (everything.edits, everything.changes) == ((), ())
    assert find_unplanned(before, state(cluster), ()) == {}
    _, afterwards = plan(cluster)
    assert (afterwards.edits, afterwards.changes) == ((), ())


@pytest.mark.parametrize("seed", SEEDS)
def test_plan_lists_exactly_the_edits_that_kubeadm_overwrites(cluster, seed):
    chosen = edit_randomly(cluster, seed)
    found, everything = plan(cluster)
    before = state(cluster)

    cluster.upgrade()

    lost = {name for name, edit in chosen.items() if not edit.is_there(cluster)}
    shown = "\n".join(describe([*everything.edits, *everything.changes]))
    assert {name for name, edit in chosen.items() if edit.shown_as in shown} == lost, shown
    after = state(cluster)
    assert find_unplanned(before, after, announced(found, keeps_edits=False)) == {}
    noticed = "\n".join(describe([each for edits in find_unplanned(before, after, ()).values() for each in edits]))
    assert [name for name in lost if chosen[name].shown_as not in noticed] == [], noticed


@pytest.mark.parametrize("seed", SEEDS)
def test_kept_edits_survive_and_nothing_else_changes(cluster, seed):
    chosen = edit_randomly(cluster, seed)
    found, everything = plan(cluster)
    before = state(cluster)
    cluster.install(NEW)
    kubeadm = survey.kubeadm_of(cluster, NODE, f"v{NEW}", queries.read_files(cluster, NODE))
    cluster.save(patches.patch_files(everything.keepable, kubeadm.render(everything.planned, {}), {}))

    cluster.upgrade(patches.SAVED_PATCH_DIR)
    current = queries.read_all_objects(cluster, NODE)
    for verb, document in patches.objects_to_put_back(everything.keepable, current):
        cluster.do(WRITE_OBJECTS, verb, stdin=json.dumps(document))

    assert everything.unkeepable == ()
    assert [name for name, edit in chosen.items() if edit.is_manual and not edit.is_there(cluster)] == []
    assert find_unplanned(before, state(cluster), announced(found, keeps_edits=True)) == {}


def test_dns_service_at_another_address_is_rejected_before_the_upgrade(cluster):
    service = cluster.get("service/kube-dns")
    cluster.kubectl("delete", "service/kube-dns")
    address = service["spec"].pop("clusterIPs")[0].removesuffix("10") + "53"
    cluster.kubectl("create", "-f", "-", document={**service, "spec": {**service["spec"], "clusterIP": address}})
    facts = at(control_plane_node(NODE), parse(cluster.version))

    found = read_edits(cluster, [facts], cluster.kubeadm_configuration(), (Stage(parse(NEW), workers=True),), "")

    assert "may not change" in found.rejected_addons["service/kube-dns"]

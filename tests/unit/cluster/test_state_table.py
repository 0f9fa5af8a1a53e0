"""The unfinished states: what hosts and the API show, and the table of commands."""

from dataclasses import replace
from itertools import combinations

import pytest

from lab.installation import CHECKOUT
from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.unfinished import facts, table
from orchestrator.cluster.unfinished.facts import UnfinishedState
from orchestrator.commands.cluster.order import STOPPED
from orchestrator.kube.model import Node
from orchestrator.kube.versions import parse
from tests.fakes.unfinished import MANIFESTS, states_answer

RUN = "restore-20270114-0200-7f3a"
TAINTED = replace(Node.at("node-1", "198.18.0.2", ""), ready=True, taints=(STOPPED,))
EXAMPLES = {
    UnfinishedState.STOPPED: facts.stopped(),
    UnfinishedState.RESTORING: facts.restoring(RUN),
    UnfinishedState.STRAY_MANIFEST: facts.stray_manifest("cp-1", "etcd", f"{MANIFESTS}/etcd.bak", only_manifest=False),
    UnfinishedState.REPLACING_CA: facts.replacing_ca(),
    UnfinishedState.PARTLY_STOPPED: facts.states_of_nodes([TAINTED])[0],
    UnfinishedState.TRIAL: facts.on_trial(Trial(parse("1.33"), None)),
}


def states(**host):
    return facts.states_of_host("cp-1", states_answer(**host))


@pytest.mark.parametrize(
    ("host", "state"),
    [
        ({"stopped": True}, UnfinishedState.STOPPED),
        ({"moved": [(RUN, "etcd")], "manifests": ()}, UnfinishedState.RESTORING),
        ({"holds": [RUN]}, UnfinishedState.RESTORING),
        ({"files": [f"{MANIFESTS}/etcd.yaml.bak"]}, UnfinishedState.STRAY_MANIFEST),
        ({"replacing_ca": True}, UnfinishedState.REPLACING_CA),
        ({"emulates": "1.33"}, UnfinishedState.TRIAL),
    ],
)
def test_host_shows_its_state(host, state):
    assert [(each.state, each.nodes) for each in states(**host)] == [(state, ("cp-1",))]


@pytest.mark.parametrize(("run", "commands"), [(RUN, ["resume", "undo"]), ("replace-member-1-2-3", ["resume"])])
def test_restore_can_also_be_resolved_by_an_undo(run, commands):
    assert [remedy.split()[1] for remedy in facts.restoring(run).remedies] == commands


def test_manifest_that_was_copied_back_manually_resolves_the_restore_state():
    assert states(moved=[(RUN, "etcd")]) == ()


def test_only_manifest_of_a_component_is_renamed_and_other_copies_are_moved_away():
    found = states(files=[f"{MANIFESTS}/etcd.yml", f"{MANIFESTS}/etcd old"], manifests=())

    assert [each.remedies[0].partition("    #")[0] for each in found] == [
        f"mv {MANIFESTS}/etcd.yml {MANIFESTS}/etcd.yaml",
        f"mv '{MANIFESTS}/etcd old' /etc/kubernetes/",
    ]


def test_taint_of_a_node_that_never_came_back_is_not_a_state():
    assert facts.states_of_nodes([replace(TAINTED, ready=False), replace(TAINTED, taints=())]) == ()


@pytest.mark.parametrize(("signer", "found"), [("ca.crt", []), ("ca-signer.crt", [UnfinishedState.REPLACING_CA])])
def test_controller_manager_shows_a_ca_replacement(signer, found):
    flags = [{}, {"--cluster-signing-cert-file": f"/etc/kubernetes/ssl/{signer}"}]

    assert [each.state for each in facts.states_of_controller_managers(flags)] == found


def test_states_of_several_hosts_are_joined_and_sorted():
    answer = states_answer(stopped=True, emulates="1.33")
    seen = [*facts.states_of_host("cp-2", answer), facts.replacing_ca(), *facts.states_of_host("cp-1", answer)]

    merged = facts.merge(seen)

    assert [each.state for each in merged] == [
        UnfinishedState.STOPPED,
        UnfinishedState.REPLACING_CA,
        UnfinishedState.TRIAL,
    ]
    assert str(merged[0]).endswith("(cp-1, cp-2)")
    assert str(merged[1]) == merged[1].text


@pytest.mark.parametrize("command", table.REFUSED_IN)
def test_hints_lead_out_of_every_combination_of_states(command):
    for present in (
        chosen for size in range(1, len(UnfinishedState) + 1) for chosen in combinations(UnfinishedState, size)
    ):
        found = facts.merge(EXAMPLES[state] for state in present)

        while blockers := table.blocking(command, found):
            first = table.to_resolve_first(blockers[0], found)
            for remedy in first.remedies:
                suggested = remedy.partition("#")[0].removeprefix("orchestrator ").strip()
                if first.state in (UnfinishedState.RESTORING, UnfinishedState.STRAY_MANIFEST):
                    assert suggested not in table.REFUSED_IN
                else:
                    assert first.state in table.RESOLVES[suggested]
                    assert table.blocking(suggested, found) == (), (present, suggested)
            found = tuple(each for each in found if each is not first)


def test_state_that_blocks_nothing_does_not_have_to_be_resolved_first():
    found = facts.merge(EXAMPLES[state] for state in (UnfinishedState.REPLACING_CA, UnfinishedState.PARTLY_STOPPED))

    assert table.to_resolve_first(table.blocking("reboot", found)[0], found).state is UnfinishedState.PARTLY_STOPPED


def test_expired_cas_can_be_replaced_before_a_start_has_finished():
    found = facts.merge(EXAMPLES[state] for state in (UnfinishedState.REPLACING_CA, UnfinishedState.PARTLY_STOPPED))

    assert table.blocking("certificates replace-ca", found) == ()


def test_documented_table_has_every_pair_of_command_and_state():
    def cell(command, state):
        if state in table.RESOLVES.get(command, ()):
            return "resolves it"
        return "no" if table.blocking(command, [EXAMPLES[state]]) else "yes"

    rows = [["command", *(f"`{state}`" for state in UnfinishedState)]]
    rows += [[f"`{command}`", *(cell(command, state) for state in UnfinishedState)] for command in table.REFUSED_IN]
    header, *body = (f"| {' | '.join(row)} |" for row in rows)

    page = (CHECKOUT / "docs/reference/states.md").read_text()
    assert "\n".join([header, "|---" * len(rows[0]) + "|", *body, "", ""]) in page

"""The metrics file of `status`."""

import re

import pytest

from lab.installation import CHECKOUT
from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.facts.reboot import RebootNeed
from orchestrator.commands.status.metrics import render
from orchestrator.commands.status.overview import LockHolder, NewestBackup
from orchestrator.kube.server_info import Credentials
from orchestrator.kube.versions import parse
from orchestrator.maintenance.automation.fleet.marks import RolloutMark, with_mark
from orchestrator.maintenance.runs.holds.model import CLUSTER, HoldState, OperatorDecision, with_decision
from tests.fakes.statuses import NOW, node, pod, status

PAGE = (CHECKOUT / "docs/reference/metrics.md").read_text()
DAY = 86400.0
KNOWN = {
    "server_expires": NOW + 30 * DAY,
    "credentials": Credentials("client certificate", NOW + 7 * DAY),
    "backup": NewestBackup("prod-1", NOW - DAY),
    "reboots": {"n1": RebootNeed(required=True), "n2": RebootNeed(required=False), "n3": RebootNeed(required=None)},
    "trial": Trial(parse("1.36"), NOW - 2 * DAY),
}


def values(text):
    """Metric with labels -> value."""
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    return {
        name.removeprefix("orchestrator_status_"): float(value) for name, _, value in (x.rpartition(" ") for x in lines)
    }


def test_the_file_has_times_nodes_and_the_number_of_findings():
    cluster = status([node(), node("n2", ready=False)], [pod(ready=False), pod("web-2", ready=False)], **KNOWN)

    found = values(render(cluster))

    assert found == {
        'timestamp_seconds{context="prod"}': NOW,
        'findings{context="prod",kind="node_not_ready"}': 1,
        'findings{context="prod",kind="node_cordoned"}': 0,
        'findings{context="prod",kind="node_takes_no_pods"}': 0,
        'findings{context="prod",kind="kubelet_not_supported"}': 0,
        'findings{context="prod",kind="etcd_not_healthy"}': 0,
        'findings{context="prod",kind="budget_allows_no_eviction"}': 0,
        'findings{context="prod",kind="budgets_overlap"}': 0,
        'findings{context="prod",kind="pods_missing"}': 0,
        'findings{context="prod",kind="pod_not_ready"}': 2,
        'findings{context="prod",kind="pod_left_behind"}': 0,
        'findings{context="prod",kind="node_left_excluded"}': 0,
        'findings{context="prod",kind="health_check_failing"}': 0,
        'findings{context="prod",kind="api_server_detached"}': 0,
        'findings{context="prod",kind="addons_outdated"}': 0,
        'findings{context="prod",kind="cluster_empty"}': 0,
        'node_ready{context="prod",node="n1"}': 1,
        'node_ready{context="prod",node="n2"}': 0,
        'node_reboot_required{context="prod",node="n1"}': 1,
        'node_reboot_required{context="prod",node="n2"}': 0,
        'api_server_certificate_expiration_timestamp_seconds{context="prod"}': NOW + 30 * DAY,
        'credentials_expiration_timestamp_seconds{context="prod"}': NOW + 7 * DAY,
        'last_backup_timestamp_seconds{context="prod"}': NOW - DAY,
        'trial_start_timestamp_seconds{context="prod"}': NOW - 2 * DAY,
    }


def test_each_metric_has_its_help_and_type_once_before_its_values():
    text = render(status([node()]))

    assert text.startswith(
        "# HELP orchestrator_status_timestamp_seconds When the cluster was read.\n"
        "# TYPE orchestrator_status_timestamp_seconds gauge\n"
        'orchestrator_status_timestamp_seconds{context="prod"} 1795000000\n'
    )
    assert text.count("# TYPE orchestrator_status_findings gauge\n") == 1


@pytest.mark.parametrize(
    "credentials", [Credentials("none", None), Credentials("token", NOW + 60, renews=True)], ids=["none", "renewed"]
)
def test_unknown_and_irrelevant_expiry_dates_are_omitted(credentials):
    text = render(status([node()], credentials=credentials))

    assert "expiration" not in text
    assert "backup" not in text


def test_inside_a_pod_the_context_has_a_name():
    assert 'timestamp_seconds{context="in-cluster"}' in render(status(context=""))


def test_the_page_lists_every_metric():
    [table] = re.findall(r"\| metric \|.*?\n\n", PAGE, re.DOTALL)

    documented = {word for row in table.splitlines()[2:] for word in re.findall(r"`([a-z_]+)`", row.split(" | ")[0])}
    assert documented == {name.partition("{")[0] for name in values(render(busy(), {"drain-1": NOW}))}


def busy(state=HoldState.HELD):
    run = LockHolder("reboot-1", "reboot", "ann", "node 1 of 2", active=True)
    unused = dict.fromkeys(("portable_key", "cluster_uid", "state", "why", "approved_by"), "")
    records = with_mark(RolloutMark(key="night", at=NOW, rollout_state="held", packed_record=b"", **unused), {})
    for subject in (CLUSTER, "night"):
        records = with_decision(OperatorDecision(subject, state, "bob", NOW - DAY), records)
    return status([node()], lock_holder=run, records=records, **KNOWN)


def test_progress_and_holds_are_in_the_file():
    found = values(render(busy()))

    assert found['run_active{context="prod",run="reboot-1",progress="reboot: node 1 of 2"}'] == 1
    assert found['hold_timestamp_seconds{context="prod",subject="night"}'] == NOW - DAY
    assert "hold_" not in render(busy(HoldState.CONTINUED))
    assert "night" not in render(busy(HoldState.ABANDONED))

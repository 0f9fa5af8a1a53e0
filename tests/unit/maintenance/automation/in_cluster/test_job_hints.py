"""A Job's log and its hints, as the operator sees them."""

from types import SimpleNamespace

import pytest

from orchestrator.maintenance.automation.in_cluster.hints import for_operator
from orchestrator.maintenance.automation.in_cluster.jobs import _PodLogs
from orchestrator.maintenance.automation.in_cluster.pod import KUBECONFIG

POD, OURS = f"--kubeconfig {KUBECONFIG}", "--context staging"


@pytest.mark.parametrize(
    ("logged", "shown"),
    [
        (f"hint: orchestrator unhold {POD}", f"hint: orchestrator unhold {OURS}"),
        (f"`orchestrator status {POD} --context admin@k8s.io`.", f"`orchestrator status {OURS}`."),
        (f"kubectl {POD} --context 'a b' get pdb", f"kubectl {OURS} get pdb"),
        (f"To continue: orchestrator resume play-1 {POD} --ssh", "To continue: call the rollout again"),
        ("Next: orchestrator resume play-1. Then check it.", "Next: call the rollout again. Then check it."),
        ("orchestrator resume play-1 --context admin@k8s.io --ssh.", "call the rollout again."),
        (f"orchestrator undo play-1 {POD}", f"orchestrator undo play-1 {OURS} (needs the Job's volumes)"),
        (f"error: cannot read {KUBECONFIG}", f"error: cannot read {KUBECONFIG}"),
    ],
)
def test_hint_leads_to_the_cluster_from_the_operators_machine(logged, shown):
    assert for_operator(logged, OURS) == shown


def test_log_continues_after_a_progress_bar():
    logs = iter(["2026-01-01T00:00:01.000000000Z 10%\r90% done\r\n", "2026-01-01T00:00:02.000000000Z next\n"])
    jobs = SimpleNamespace(core_api_path="", objects=SimpleNamespace(text=lambda *_: next(logs)))
    pod = {"metadata": {"name": "play", "creationTimestamp": ""}, "status": {}}
    shown = []
    follower = _PodLogs(jobs, shown.append)

    follower.show_new({"metadata": {}}, [pod])
    follower.show_new({"metadata": {}}, [pod])

    assert shown == ["90% done", "next"]

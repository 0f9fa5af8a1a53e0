"""`status` shows unfinished states without SSH, against an API server on loopback."""

import json

import pytest

from orchestrator.cli.main import main
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import PlanBuilder
from orchestrator.kube.model import CLUSTER_STOPPED
from orchestrator.kube.session import connect
from orchestrator.maintenance.kubeadm.components.static_pod_steps import StopStaticPods
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.server import ok

RUN = "restore-20270114-0200-7f3a"


@pytest.fixture
def status(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "missing"))

    def run(api, *words):
        with pytest.raises(SystemExit) as end:
            main(["status", "--kubeconfig", str(api.kubeconfig(tmp_path)), *words])
        assert end.value.code == 0
        return capsys.readouterr().out

    return run


def unfinished(status, api):
    return [(each["state"], each["nodes"]) for each in json.loads(status(api, "-o", "json"))["unfinished"]]


def test_ca_replacement_and_half_finished_stop_are_shown_with_their_commands(status):
    node, manager = wire.node("n1"), wire.pod("kube-controller-manager-n1")
    node["spec"]["taints"] = [{"key": CLUSTER_STOPPED, "effect": "NoSchedule"}]
    manager["metadata"] |= {"namespace": "kube-system", "annotations": {"kubernetes.io/config.mirror": "1"}}
    manager["spec"]["containers"] = [{"command": ["--cluster-signing-cert-file=/etc/kubernetes/pki/ca-signer.crt"]}]

    with Api(nodes=[node], pods=[manager]) as api:
        api.on("GET", "/api/v1/namespaces/kube-system/pods", ok(wire.listed(manager)))

        assert unfinished(status, api) == [("replacing-ca", []), ("partly-stopped", ["n1"])]
        assert "\n    orchestrator certificates replace-ca --kubeconfig " in status(api)


def test_journal_alone_never_suggests_to_resume_a_restore_and_a_later_restore_supersedes_it(status, tmp_path):
    build = PlanBuilder(plan=RUN)
    stop, later = build.add("n1", StopStaticPods.Params(names=("etcd",)), 60.0), "restore-20270115-0200-1c2d"
    plan = build.plan("restore", "restore")

    with Api(nodes=[wire.node("n1")]) as api:
        meta = {"server": connect(str(api.kubeconfig(tmp_path)), None).server}
        with Journal.create(runs.directory(RUN), RUN, plan, meta=meta, wall=lambda: 1.0) as journal:
            journal.started(stop, {})
        shown = status(api)
        with Journal.create(runs.directory(later), later, plan, meta=meta, wall=lambda: 2.0) as journal:
            journal.mark("ended")

        assert "orchestrator status --hosts" in shown
        assert "orchestrator resume" not in shown
        assert unfinished(status, api) == []


@pytest.mark.parametrize(("end", "ours", "shown"), [("", True, True), ("released", True, False), ("", False, False)])
def test_restore_that_was_interrupted_on_this_machine_is_shown(status, tmp_path, end, ours, shown):
    build = PlanBuilder(plan=RUN)
    stop = build.add("n1", StopStaticPods.Params(names=("etcd",)), 60.0)

    with Api(nodes=[wire.node("n1")]) as api:
        server = connect(str(api.kubeconfig(tmp_path)), None).server if ours else "https://other:6443"
        plan = build.plan("restore", "restore")
        with Journal.create(runs.directory(RUN), RUN, plan, meta={"server": server}) as journal:
            journal.started(stop, {})
            if end:
                journal.mark(end)

        assert unfinished(status, api) == ([("restoring", [])] if shown else [])

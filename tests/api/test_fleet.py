"""Several contexts, rollouts, Jobs and detached runs, against real API servers."""

import json
import os
import re
import signal
import sys
from dataclasses import replace

import pytest

from lab.api import tier
from lab.api.client import Client
from tests.api.fleets import (
    CORE,
    JOBS,
    NAMESPACE,
    PodRunner,
    secret,
    states,
    write_default_settings,
    write_kubeconfig,
    write_yaml,
)
from tests.api.harness import RECORDS
from tests.conftest import control_plane

pytestmark = pytest.mark.api
EXEC = "client.authentication.k8s.io/v1"


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("other")) as made:
        yield made


@pytest.fixture
def fleet(orchestrator, plane, other, tmp_path):
    """The command with the contexts `staging`, `prod`, and `denied`, whose token is wrong."""
    for each in (plane, other):
        with Client(each) as client:
            client.delete([RECORDS])
    denied = tmp_path / "denied"
    denied.write_text(other.kubeconfig.read_text().replace(other.token("operator"), "wrong"))
    contexts = {"staging": plane.kubeconfig, "prod": other.kubeconfig, "denied": denied}
    orchestrator.kubeconfig = write_kubeconfig(tmp_path / "kubeconfig", **contexts)
    return orchestrator


def test_status_has_a_row_for_each_cluster_and_the_highest_exit_code(world, fleet, tmp_path):
    settings = write_yaml(tmp_path / "prod.yaml", **{"health-checks": [{"name": "db", "command": "false"}]})
    file = write_yaml(tmp_path / "fleet.yaml", clusters={"staging": None, "prod": {"config": settings}})

    rows = fleet.json("status", "--contexts", "*ing,denied,typo", code=12)["clusters"]
    checked = fleet("status", "--fleet", file, "--check", code=20)

    assert [(row["name"], row["exitCode"], bool(row["error"])) for row in rows] == [
        ("staging", 0, False), ("denied", 12, True), ("typo", 2, True),
    ]  # fmt: skip
    assert re.search(r"\nstaging +v\S+ +2/2 +ok\nprod +v\S+ +2/2 +health check failing \(db\)\n", checked.stdout)


def test_upgrade_plan_checks_a_managed_cluster_through_its_api(world, fleet):
    world.deploy("db", 1, budget={"minAvailable": 1})
    label = "eks.amazonaws.com/nodegroup"
    world.client.patch("/api/v1/nodes/n1", {"metadata": {"labels": {label: "workers"}}})
    try:
        single = fleet("upgrade", "plan", code=20)
        managed, denied = fleet.json("upgrade", "plan", "--contexts", "staging,denied", code=20)["clusters"]
    finally:
        world.client.patch("/api/v1/nodes/n1", {"metadata": {"labels": {label: None}}})

    assert all(text in single.stdout for text in ("default/db", "Not checked:"))
    assert "aws eks update-cluster-version" in single.stderr
    assert ("EKS" in managed["managedBy"], managed["blocking"], managed["error"]) == (True, ["ApplicationsAtRisk"], "")
    assert (denied["exitCode"], bool(denied["error"])) == (12, True)


@pytest.mark.usefixtures("despite_never")
def test_detached_playbook_shows_its_progress_to_everyone_and_can_be_followed(world, orchestrator, tmp_path):
    world.deploy("db", 1, budget={"minAvailable": 1})
    playbook = write_yaml(tmp_path / "night.yaml", steps=[{"drain": "n1"}, {"uncordon": "n1"}])

    started = orchestrator("play", playbook, "--yes", "--detach", "--owner", "ops@jump")  # returns at end of output

    _, run, *_, last = started.stdout.split()
    pid = int(last)
    try:
        assert os.getsid(pid) == pid
        world.until("the progress", lambda: "node 1 of 1" in str(world.lease()))
        assert "drain n1 by ops@jump: node 1 of 1" in orchestrator("status").stdout
        following = orchestrator.start("runs", "follow", run)
        world.client.delete(["/apis/policy/v1/namespaces/default/poddisruptionbudgets/db"])
        assert following.wait(300) == 0
    except BaseException:
        os.kill(pid, signal.SIGKILL)
        raise
    assert "node/n1 uncordoned" in (tmp_path / "stdout").read_text()


def test_detached_command_that_is_refused_exits_as_usual(world, orchestrator):
    assert "n9" in orchestrator("drain", "n9", "--detach", code=2).stderr


def test_commands_of_a_playbook_get_its_settings_file(world, orchestrator, tmp_path):
    settings = write_yaml(tmp_path / "settings.yaml", **{"health-checks": [{"name": "db", "command": "false"}]})
    playbook = write_yaml(tmp_path / "check.yaml", steps=[{"status": {"check": True}}])

    assert "health check failing" in orchestrator("play", playbook, "--yes", "--config", settings, code=11).stderr


def logging_playbook(directory, script=""):
    """Appends the cluster's name to the file `log`, runs `script`, and fails while the file `broken` exists."""
    lines = f"cd {directory}; echo $who >> log; {script or 'true'}; test ! -e broken || exit 4"
    return write_yaml(directory / "book.yaml", vars={"who": ""}, steps=[{"run": lines}])


def test_resume_with_yes_confirms_a_cluster_that_was_added_to_the_rollout(world, fleet, tmp_path):
    clusters = {name: {"vars": {"who": name}} for name in ("staging", "prod")}
    stages = [{"clusters": [name]} for name in clusters]
    file = write_yaml(tmp_path / "fleet.yaml", clusters={"staging": clusters["staging"]}, stages=stages[:1])
    run = fleet.json("play", logging_playbook(tmp_path), "--fleet", file, "--yes")["run"]
    write_yaml(tmp_path / "fleet.yaml", clusters=clusters, stages=stages)

    refused = fleet("resume", run, code=20)
    fleet("resume", run, "--yes")

    assert "--yes" in refused.stderr
    assert (tmp_path / "log").read_text().split() == ["staging", "prod"]


def test_rollout_stops_at_a_failure_and_at_an_approval_and_is_finished_by_the_same_command(
    world, fleet, plane, tmp_path
):
    clusters = {name: {"vars": {"who": name}} for name in ("staging", "prod")}
    stages = [{"clusters": ["staging"]}, {"name": "last", "clusters": ["prod"], "approval": True}]
    file = write_yaml(tmp_path / "fleet.yaml", clusters=clusters, stages=stages)
    playbook = logging_playbook(tmp_path, f"{plane.kubectl} config current-context >> contexts")
    play, broken = ("play", playbook, "--fleet", file, "--yes"), tmp_path / "broken"

    broken.touch()
    assert "--retry staging" in fleet(*play, code=11).stderr
    broken.unlink()
    assert states(fleet.json(*play, code=11)) == {"staging": "failed", "prod": "pending"}
    assert "--approve last" in fleet(*play, "--retry", "staging", code=4).stderr
    run = fleet.json(*play, "--approve", "last")["run"]
    fleet("resume", run)
    fleet("undo", run, code=20)

    assert (tmp_path / "log").read_text().split() == ["staging", "staging", "prod"]
    assert (tmp_path / "contexts").read_text() == (tmp_path / "log").read_text()
    report = fleet.json("runs", "show", run)["run"]
    assert (report["state"], [(each["context"], each["state"]) for each in report["runs"]]) == (
        "finished",
        [("staging", "finished"), ("prod", "finished")],
    )


def two_stages(directory, *steps):
    stages = [{"clusters": ["staging"]}, {"name": "last", "clusters": ["prod"], "approval": True}]
    file = write_yaml(directory / "fleet.yaml", clusters={"staging": None, "prod": None}, stages=stages)
    playbook = write_yaml(directory / "book.yaml", steps=[*steps, {"run": f"echo ran >> {directory}/log"}])
    return "play", playbook, "--fleet", file, "--yes"


def test_rollout_of_an_earlier_release_continues_also_for_a_colleague(world, fleet, tmp_path):
    settings = write_yaml(tmp_path / "settings.yaml", **{"health-checks": [{"name": "chronic", "command": "false"}]})
    play = (*two_stages(tmp_path), "--config", settings)
    fleet.release("0e18af3e")(*play, code=4)

    fleet(*play, code=4)
    replace(fleet, home=tmp_path / "colleague")(*play, "--approve", "last")
    fleet(*play)

    assert (tmp_path / "log").read_text().split() == ["ran", "ran"]


def test_hold_undo_and_abandon_reach_the_other_operator(world, fleet, tmp_path):
    play, colleague = two_stages(tmp_path, {"cordon": "n1"}), replace(fleet, home=tmp_path / "colleague")
    fleet(*play, code=4)
    [seen] = colleague.json("status", "--context", "prod")["rollouts"]
    assert seen["rolloutState"] == "approval"

    colleague("hold", seen["name"], "--context", "staging")
    assert fleet.json(*play, "--approve", "last", code=4)["state"] == "held"
    fleet("undo", "cordon", "--context", "staging")
    fleet("continue", "rollout")
    assert states(colleague.json(*play, code=20)) == {"staging": "unproven", "prod": "pending"}
    colleague("abandon", "rollout")
    fleet("continue", seen["name"], code=20)

    assert fleet.json(*play, "--retry", "staging", code=20)["state"] == "abandoned"
    assert (tmp_path / "log").read_text().split() == ["ran"]


def test_abandoning_a_removed_cluster_clears_its_status_and_leaves_the_rollout_alone(world, fleet, tmp_path):
    play = two_stages(tmp_path)
    name = fleet.json(*play, code=4)["name"]
    write_yaml(tmp_path / "fleet.yaml", clusters={"staging": None}, stages=[{"clusters": ["staging"]}])

    fleet("abandon", name, "--context", "prod")

    assert not fleet.json("status", "--context", "prod")["rollouts"]
    fleet(*play)
    fleet("abandon", name, code=20)  # it has finished
    fleet(*play)


def test_no_cluster_is_touched_if_a_later_one_cannot_be_planned(world, fleet, tmp_path):
    clusters = {
        "staging": {"vars": {"node": "n1"}},
        "prod": {"vars": {"node": "n9"}},
        "denied": {"vars": {"node": "n1"}},
    }
    file = write_yaml(tmp_path / "fleet.yaml", clusters=clusters, stages=[{"clusters": [name]} for name in clusters])
    playbook = write_yaml(tmp_path / "book.yaml", vars={"node": ""}, steps=[{"cordon": "${node}"}])

    refused = fleet("play", playbook, "--fleet", file, "--yes", code=20)

    assert ("cannot plan prod, denied" in refused.stderr, world.cordoned("n1")) == (True, False)


def test_two_names_for_one_cluster_are_refused(world, fleet, plane, tmp_path):
    clusters = {"staging": None, "copy": {"context": "lab-api", "kubeconfig": str(plane.kubeconfig)}}
    file = write_yaml(tmp_path / "fleet.yaml", clusters=clusters, stages=[{"clusters": list(clusters)}])

    refused = fleet("play", logging_playbook(tmp_path), "--fleet", file, "-e", "who=any", "--yes", code=20)

    assert "staging and copy are the same cluster" in refused.stderr


@pytest.fixture
def pods(other, tmp_path):
    """`prod` is the management cluster."""
    with Client(other) as client, PodRunner(client, tmp_path / "pods", os.environ["PATH"]) as runner:
        runner.client = client
        yield runner
        client.ask("DELETE", f"{CORE}/secrets")


def as_job(directory, cluster, script=""):
    clusters, jobs = {cluster: {"vars": {"who": cluster}}}, {"image": "registry.example.com/orchestrator"}
    file = write_yaml(directory / "fleet.yaml", clusters=clusters, stages=[{"clusters": cluster}], jobs=jobs)
    return "play", logging_playbook(directory, script), "--fleet", file, "--on", "prod", "--yes"


def test_job_resumes_after_a_kill_and_is_not_retried_after_a_failure(world, fleet, plane, pods, tmp_path):
    pods.client.create(secret("orchestrator-staging", kubeconfig=plane.kubeconfig.read_text()))
    play = as_job(tmp_path, "staging", "if [ ! -e killed ]; then touch killed broken; kill -9 $PPID; fi")

    failed = fleet.json(*play, code=11)
    fleet("runs", "follow", failed["clusters"][0]["run"], "--context", "prod", code=11)
    (tmp_path / "broken").unlink()
    fleet(*play, code=11)
    fleet(*play, "--retry", "staging")

    assert [process.returncode for process in pods.runs] == [-9, 11, 0], pods.output()
    assert len(list((tmp_path / "pods/orchestrator-staging/orchestrator/runs").iterdir())) == 1
    [job] = pods.client.get(JOBS)["items"]
    assert job["spec"]["podReplacementPolicy"] == "Failed"
    assert job["metadata"]["annotations"]["kube-orchestrator.io/connection"] == "--context staging"
    assert plane.token("operator") not in json.dumps(job)


def test_abandoned_run_of_a_job_only_starts_over_on_request(world, fleet, plane, pods, tmp_path):
    pods.client.create(secret("orchestrator-staging", kubeconfig=plane.kubeconfig.read_text()))
    play, log = as_job(tmp_path, "staging"), tmp_path / "log"
    abandon = f"XDG_STATE_HOME={tmp_path}/colleague {fleet.program} abandon $ORCHESTRATOR_RUN"
    steps = [{"run": f"test -e {log} || {abandon}; echo first >> {log}"}, {"run": f"echo second >> {log}"}]
    write_yaml(tmp_path / "book.yaml", vars={"who": ""}, steps=steps)

    fleet(*play, code=20)
    assert "abandoned" in fleet.json(*play, code=11)["clusters"][0]["why"]
    fleet(*play, "--retry", "staging")

    assert log.read_text().split() == ["first", "first", "second"], pods.output()
    pods.client.ask("DELETE", f"{JOBS}?propagationPolicy=Background")


@pytest.fixture
def with_settings(world, fleet, plane, pods, tmp_path):
    """A rollout whose Job writes its settings to the file `shown`. They come from the default file and variables."""
    pods.client.create(secret("orchestrator-staging", kubeconfig=plane.kubeconfig.read_text()))
    check = {"name": "postgres", "objects": "namespace/default", "for": "create"}
    write_default_settings(fleet, {"health-checks": [check], "before-node": "echo hunter2"})
    fleet.extra |= {"ORCHESTRATOR_AFTER_NODE": "echo hunter2", "ORCHESTRATOR_DRAIN_TIMEOUT": "77m"}
    yield as_job(tmp_path, "staging", f"{fleet.program} config show > shown")
    pods.client.ask("DELETE", f"{JOBS}?propagationPolicy=Background")


def test_job_gets_the_local_settings_through_a_secret(with_settings, fleet, pods, tmp_path):
    said = fleet(*with_settings).stderr

    shown = (tmp_path / "shown").read_text()
    assert [shown.count(text) for text in ("postgres", "77m", "hunter2")] == [1, 1, 2]
    assert "hunter2" not in json.dumps([said, pods.client.get(JOBS), pods.client.get(f"{CORE}/configmaps")])
    assert not any(each["metadata"]["name"].endswith("-plan") for each in pods.client.get(f"{CORE}/secrets")["items"])


def test_quiet_rollout_does_not_warn_about_the_settings_of_its_jobs(with_settings, fleet):
    lines = fleet(*with_settings, "--quiet").stderr.splitlines()

    assert [line for line in lines if "waiting for the pod" not in line] == []  # its volume may not be bound yet


def test_without_access_to_secrets_the_job_gets_all_settings_but_the_hooks(
    with_settings, fleet, plane, other, pods, tmp_path
):
    rbac, named = "rbac.authorization.k8s.io/v1", {"name": "jobs"}
    resources = ["jobs", "configmaps", "persistentvolumeclaims", "pods", "pods/log", "events", "namespaces"]
    rule = {"apiGroups": ["", "batch"], "resources": resources, "verbs": ["create", "get", "list", "delete"]}
    account = {**named, "namespace": NAMESPACE}
    binding = {"roleRef": {"kind": "ClusterRole", **named}, "subjects": [{"kind": "ServiceAccount", **account}]}
    pods.client.create(
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": account},
        {"apiVersion": rbac, "kind": "ClusterRole", "metadata": named, "rules": [rule]},
        {"apiVersion": rbac, "kind": "ClusterRoleBinding", "metadata": named, **binding},
    )
    token = pods.client.ask("POST", f"{CORE}/serviceaccounts/jobs/token", {})["status"]["token"]
    limited = tier.write_kubeconfig(other, "jobs", {"token": token})
    write_kubeconfig(fleet.kubeconfig, staging=plane.kubeconfig, prod=limited)

    said = fleet(*with_settings).stderr

    shown = (tmp_path / "shown").read_text()
    assert [shown.count(text) for text in ("postgres", "77m", "hunter2")] == [1, 1, 0]
    assert said.count("ORCHESTRATOR_AFTER_NODE, ORCHESTRATOR_BEFORE_NODE") == 1
    assert "hunter2" not in json.dumps([said, pods.client.get(JOBS), pods.client.get(f"{CORE}/configmaps")])


def test_cluster_cannot_manage_itself_even_through_a_wrong_secret(world, fleet, other, pods, tmp_path):
    pods.client.create(secret("orchestrator-staging", kubeconfig=other.kubeconfig.read_text()))

    assert "is the management cluster" in fleet(*as_job(tmp_path, "prod"), code=20).stderr
    fleet(*as_job(tmp_path, "staging"), code=20)

    assert "is not the cluster that the rollout knows as staging" in pods.output()
    assert not (tmp_path / "log").exists()


def test_contexts_that_share_a_login_run_its_plugin_one_at_a_time(world, orchestrator, plane, tmp_path):
    credential = {"apiVersion": EXEC, "kind": "ExecCredential", "status": {"token": plane.token("operator")}}
    (tmp_path / "token").write_text(json.dumps(credential))
    script = f"cd {tmp_path} && mkdir port && {sys.executable} -c pass && rmdir port && cat token"
    plugin = {"apiVersion": EXEC, "command": "sh", "args": ["-c", script], "interactiveMode": "Never"}
    login = tier.write_kubeconfig(plane, "operator", {"exec": plugin}, name="plugin")
    orchestrator.kubeconfig = write_kubeconfig(tmp_path / "kubeconfig", **dict.fromkeys("abcdef", login))

    assert orchestrator("status", "--contexts", "*").stdout.count(" 2/2 ") == 6

"""Scripts that were written for kubectl. docs/reference/kubectl.md lists the differences that these tests expect.

Source: the cases follow Kubernetes' `test/cmd/node-management.sh`.
"""

import shlex

import pytest

pytestmark = pytest.mark.api

WORK_FOUND, BAD_USAGE, DENIED = 3, 2, 12


@pytest.mark.essential
def test_lines_of_kubectls_own_node_tests(world, orchestrator):
    world.put("first", "n1", metadata={"labels": {"e": "f", "type": "test-pod"}})
    world.put("second", "n1", metadata={"labels": {"c": "d", "type": "test-pod"}})
    one_node = "kubernetes.io/hostname=n1"

    def run(line, code=0):
        return orchestrator(*shlex.split(line), code=code).stdout

    def state():
        return world.cordoned("n1"), sorted(pod["metadata"]["name"] for pod in world.pods("n1"))

    for line in (
        "cordon n1 --dry-run=client",
        "cordon n1 --dry-run=server",
        "drain n1 --dry-run=client --force=true",
        "drain n1 --pod-selector 'e in (f)' --dry-run=server --force",
        f"--v=6 drain --force --pod-selector type=test-pod -l={one_node} --chunk-size=1 --dry-run=client",
        "drain n1 --force --disable-eviction --dry-run=server",
    ):
        run(line, WORK_FOUND)
    for line in (f"drain n1 --selector {one_node}", "cordon", "cordon --selector=", "cordon --selector invalid=label"):
        run(line, BAD_USAGE)
    assert "already uncordoned" in run("uncordon n1 --dry-run=server")
    assert state() == (False, ["first", "second"])

    run("-n other --request-timeout=30 drain n1 --force --pod-selector 'e in (f)' --skip-wait-for-delete-timeout=1")
    assert state() == (True, ["second"])

    run(f"--kubeconfig {orchestrator.kubeconfig} uncordon n1")
    assert state() == (False, ["second"])
    assert run(f"cordon --selector {one_node}") == "node/n1 cordoned\n"


@pytest.mark.essential
def test_impersonated_user_has_only_their_own_permissions(world, orchestrator):
    said = orchestrator("--as", "nobody", "cordon", "n1", code=DENIED)

    assert "nobody" in said.stderr
    assert not world.cordoned("n1")

    orchestrator("cordon", "n1", "--as=nobody", "--as-group=system:masters")

    assert world.cordoned("n1")


@pytest.mark.essential
def test_workload_names_in_flags_are_looked_up(world, orchestrator):
    world.deploy("cache", 1)

    def dry_run(*flags, code=WORK_FOUND):
        return orchestrator("drain", "n1", "--dry-run", *flags, code=code).stderr

    assert "no workload" not in dry_run("--move-first-of", "default/cache=never")
    assert "did you mean default/cache?" in dry_run("--move-first-of", "default/cahce=never", code=BAD_USAGE)
    assert "warning: --interrupt: there is no workload deploy/web" in dry_run("--interrupt", "deploy/web")

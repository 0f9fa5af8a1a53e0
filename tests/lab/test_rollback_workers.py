"""An upgrade of real nodes stops at a bad first worker, and the command that it prints takes the cluster back."""

import re
import shlex

import pytest

from lab import progress
from lab.upgrades import application
from lab.upgrades.askers import ServiceClient
from tests.lab.real import until
from tests.lab.upgrading import COMPONENTS, NEW, OLD, RETRY_TIMEOUT_S, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
APPLY = ("upgrade", "apply", "--to", NEW, "--no-try-data", "--yes")
STATIC_CPU_POLICY = (
    "printf 'cpuManagerPolicy: static\\nreservedSystemCPUs: \"0\"\\n' >> /var/lib/kubelet/config.yaml;"
    " systemctl stop kubelet; rm /var/lib/kubelet/cpu_manager_state; systemctl start kubelet"
)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The workers' kubelets have a setting without which they reject their checkpoint, and exit."""
    with own_cluster("back", tmp_path_factory.mktemp("back")) as made:
        made.command.extra["ORCHESTRATOR_SSH"] = "true"
        for worker in made.workers:
            made.access.ssh(worker, STATIC_CPU_POLICY)
        until("the new policy", lambda: all(has_static_policy(made, worker) for worker in made.workers))
        made.app = application.deploy(made.access, replicas=2, needed=1)
        yield made


def has_static_policy(site, worker):
    return "static" in site.access.ssh(worker, "cat /var/lib/kubelet/cpu_manager_state 2> /dev/null || true")


def state_of(site, node):
    """Return a host's packages, holds, repository, running kubelet and leftovers, and a worker's kubelet files."""
    files = "cat /var/lib/kubelet/config.yaml /var/lib/kubelet/kubeadm-flags.env"
    kubelet_files = site.access.ssh(node, files) if node in site.workers else ""
    return site.host(node) | {"file": kubelet_files}  # the repository's file has gained copies


def proxy_image(site):
    pod = site.real.read("-n", "kube-system", "daemonset/kube-proxy")["spec"]["template"]["spec"]
    return pod["containers"][0]["image"]


class TestOneCommandBack:
    def test_printed_command_returns_the_cluster_to_its_old_version_without_a_failed_request(self, site):
        first, second = site.workers
        before = {node: state_of(site, node) for node in site.nodes}

        with ServiceClient(site.access, site.app) as client:
            stopped = site.command(*APPLY, "--accept", "KubeletSettings", code=30, timeout_s=RETRY_TIMEOUT_S).stderr
            assert f"the kubelet on {first} is in a restart loop" in " ".join(stopped.split())
            assert site.kubelets()[second] == (f"v{OLD}", False)
            site.real.kubectl("create", "configmap", "written-meanwhile")
            [command] = re.findall(r"to roll back the upgrade: orchestrator (.*)", stopped)
            done = site.command(*shlex.split(command), "--yes", timeout_s=RETRY_TIMEOUT_S)
            answers = client.stop()

        progress.say(f"{stopped}{done.stderr}{done.stdout}{answers}")
        assert answers.asked > 100
        assert answers.failures == (), str(answers)
        assert site.kubelets() == dict.fromkeys(site.nodes, (f"v{OLD}", False))
        assert {site.running()[name] for name in COMPONENTS} == {f"v{OLD}"}
        assert proxy_image(site).endswith(f":v{OLD}")
        assert {node: state_of(site, node) for node in site.nodes} == before
        assert "etcd stays at" in done.stderr
        assert site.real.read("configmap/written-meanwhile")
        site.command("resume", re.search(r"orchestrator resume (\S+)", stopped)[1], code=20)

    def test_upgrade_can_be_tried_again_and_a_working_worker_is_drained_for_its_rollback(self, site):
        first = site.workers[0]
        before = state_of(site, first)

        with ServiceClient(site.access, site.app) as client:
            site.command(*APPLY, "--keep-edits", "--pause-after", "first-worker", code=4, timeout_s=RETRY_TIMEOUT_S)
            site.real.kubectl("-n", site.app.namespace, "rollout", "restart", "deployment")
            application.settle(site.access, replicas=2)
            done = site.command("upgrade", "rollback", first, "--yes", timeout_s=RETRY_TIMEOUT_S)
            answers = client.stop()

        progress.say(f"{done.stderr}{done.stdout}{answers}")
        assert answers.failures == (), str(answers)
        assert site.kubelets()[first] == (f"v{OLD}", False)
        assert state_of(site, first) == before
        assert has_static_policy(site, first)

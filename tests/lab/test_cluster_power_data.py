"""`cluster stop` and `cluster start` on real nodes: pods that might not come back, and hosts that fail."""

import pytest

from lab import progress
from lab.state import Shape
from tests.lab import disks
from tests.lab.real import Place, claimed, controller, mounting, rather_on, ready, serving, until
from tests.lab.upgrading import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
STOP, START = ("cluster", "stop", "--yes", "--ssh", "--no-snapshot"), ("cluster", "start", "--yes", "--ssh")
RESTRICTED = "pod-security.kubernetes.io/enforce=restricted"
API_SERVER = "/etc/kubernetes/manifests/kube-apiserver.yaml"
BREAK_KUBELET = "cp /var/lib/kubelet/config.yaml /root/; echo 'maxPods: many' >> /var/lib/kubelet/config.yaml"
#: Source: etcd, "gRPC gateway".
ALARM = r"""
p=/etc/kubernetes/pki/etcd
curl -sS --fail --cacert $p/ca.crt --cert $p/server.crt --key $p/server.key \
  https://127.0.0.1:2379/v3/maintenance/alarm -d '{"action": "ACTIVATE", "memberID": "1", "alarm": "NOSPACE"}'
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Both nodes accept pods."""
    with own_cluster("power-data", tmp_path_factory.mktemp("power"), shape=Shape(1, 1), packages="none") as made:
        made.real.kubectl("taint", "node", made.plane, "node-role.kubernetes.io/control-plane-")
        yield made


def namespace(site, name):
    site.real.kubectl("create", "namespace", name)
    return Place(site.real, name)


def on_worker(site):
    """A pod's spec. The pod prefers the worker, and may run on either node."""
    return {**serving("up"), "affinity": rather_on(site.workers[0])}


def uids(*places):
    return {name: pod["metadata"]["uid"] for place in places for name, pod in place.pods().items()}


class TestOneCluster:
    def test_pods_at_risk_stay_and_keep_their_data(self, site):
        wiki, hard, bus, shop = (namespace(site, name) for name in ("wiki", "hard", "bus", "shop"))
        in_pod = mounting(on_worker(site), "none") | {"volumes": [{"name": "data", "hostPath": {"path": "/var/tmp"}}]}
        wiki.create(
            *claimed("wiki", "notes", {"hostPath": {"path": "/var/tmp/notes", "type": "DirectoryOrCreate"}}),
            controller("Deployment", "notes", mounting(on_worker(site), "notes")),
            controller("Deployment", "files", in_pod),
        )
        hard.create(controller("Deployment", "legacy", on_worker(site)))
        bus.create(controller("StatefulSet", "raft", on_worker(site), serviceName="none", replicas=2))
        shop.create(controller("Deployment", "web", on_worker(site)))
        for place, pods in ((wiki, 2), (hard, 1), (bus, 2), (shop, 1)):
            place.until_ready(pods)
        site.real.kubectl("label", "namespace", "hard", RESTRICTED)
        for name in ("notes", "files"):
            wiki.kubectl("exec", f"deploy/{name}", "--", "/bin/sh", "-c", "echo paid > /data/orders")
        before, web = uids(wiki, hard, bus), uids(shop)

        progress.say(site.command(*STOP, "--poweroff", "--dry-run", code=3).stderr)
        stopped = site.command.json(*STOP)
        progress.say(site.command(*START).stdout)

        stays = {each["name"]: each["stays"] for each in stopped["applications"]}
        assert stays.items() >= {
            "notes": "hostPath data", "files": "hostPath data", "legacy": "new pod refused",
            "raft": "may need a quorum", "web": None,
        }.items()  # fmt: skip
        assert uids(wiki, hard, bus) == before
        assert uids(shop) != web
        assert [wiki.said(f"deploy/{name}", "cat", "/data/orders") for name in ("notes", "files")] == ["paid\n"] * 2

    @pytest.mark.parametrize(
        ("directory", "code"),
        [("/var/lib/orchestrator", 12), ("/etc/systemd/system/kubelet.service.d", 11)],
        ids=["run lock", "drop-in"],
    )
    def test_stop_that_fails_on_a_full_disk_can_be_resumed(self, site, directory, code):
        site.access.ssh(site.plane, disks.move_to_a_small_disk(directory))
        try:
            site.access.ssh(site.plane, disks.fill(directory))
            failed = site.command(*STOP, code=code)
        finally:
            site.access.ssh(site.plane, disks.move_back(directory))
        progress.say(failed.stderr)

        site.command("resume", "last")
        still_running = [site.access.ssh(node, "pidof kubelet etcd || true") for node in site.nodes]
        site.command(*START)

        assert "the disk may be full" in " ".join(failed.stderr.split())
        assert still_running == ["", ""]
        assert Place(site.real, "wiki").said("deploy/notes", "cat", "/data/orders") == "paid\n"

    def test_start_quotes_a_failing_kubelet_and_then_places_no_pod_on_its_node(self, site):
        shop, [worker] = Place(site.real, "shop"), site.access.workers()
        site.command(*STOP)
        site.access.ssh(worker.name, BREAK_KUBELET)

        failed = site.command(*START, "--timeout", "30s", code=30)
        progress.say(failed.stderr)
        started = site.command(*START, "--skip-node", worker.name, "--stage-timeout", "20s")
        progress.say(started.stderr + started.stdout)

        assert "journalctl -u kubelet.service" in failed.stderr
        assert f"--skip-node {worker.name}" in failed.stderr
        assert "warning: wiki/notes" in started.stderr
        assert [(pod["spec"]["nodeName"], ready(pod)) for pod in shop.pods().values()] == [(site.plane, True)]

        site.access.ssh(worker.name, "cp /root/config.yaml /var/lib/kubelet/; systemctl restart kubelet")
        site.command(*START)
        assert Place(site.real, "wiki").said("deploy/notes", "cat", "/data/orders") == "paid\n"

    def test_start_quotes_an_api_server_that_crashes(self, site):
        site.command(*STOP)
        site.access.ssh(site.plane, f"sed -i 's/- --allow-privileged/- --mistyped/' {API_SERVER}")

        failed = site.command(*START, "--timeout", "30s", code=30)
        progress.say(failed.stderr)
        site.access.ssh(site.plane, f"sed -i 's/- --mistyped/- --allow-privileged/' {API_SERVER}")
        site.access.ssh(site.plane, "systemctl restart kubelet")
        site.command(*START)

        assert "unknown flag: --mistyped" in " ".join(failed.stderr.partition("error:")[2].split())

    def test_start_quotes_failed_create(self, site):
        hard = Place(site.real, "hard")
        hard.kubectl("delete", "pods", "--all")
        until("the failure", lambda: "FailedCreate" in hard.kubectl("get", "deployment", "legacy", "-o", "json"))

        failed = site.command(*START, "--timeout", "5s", code=30)
        progress.say(failed.stderr)

        assert "legacy: violates PodSecurity" in " ".join(failed.stderr.split())

    def test_stop_is_refused_while_etcd_is_out_of_space(self, site):
        site.access.ssh(site.plane, ALARM)

        refused = site.command(*STOP, code=20)
        progress.say(refused.stderr)

        assert "orchestrator etcd disarm" in refused.stderr
        assert site.access.ssh(site.plane, "ls /var/lib/orchestrator/stopped.json 2> /dev/null || true") == ""

"""The maintenance exercises of administration courses. Each starts from what the previous one left."""

import dataclasses
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import yaml

from lab import debs, installation, versions
from lab.state import Shape
from lab.upgrades import application
from lab.upgrades.askers import ServiceClient
from lab.upgrades.budgets import BudgetWatch
from tests.lab.real import ETCD, VERSION, Place, pod, serving, until
from tests.lab.upgrading import COMPONENTS, RETRY_TIMEOUT_S, as_wanted, own_cluster

SNAPSHOT = "/opt/snapshot-pre-boot.db"
LATER_SNAPSHOT = "/opt/snapshot-after-upgrade.db"
API_SERVER = "/etc/kubernetes/manifests/kube-apiserver.yaml"
REPLICAS = 2
#: The cluster's version, and the next one.
OFFERED = tuple(versions.KUBERNETES)[list(versions.KUBERNETES).index(VERSION) :][:2]
NEW = OFFERED[-1]


@contextmanager
def course_cluster(tmp_path_factory, **form):
    """One control plane node, which accepts workloads as in the courses, and one worker with an application."""
    with ThreadPoolExecutor(1) as pool:
        binaries = pool.submit(installation.install_newest, tmp_path_factory.mktemp("installed"))
        home = tmp_path_factory.mktemp("course")
        with own_cluster("course", home, shape=Shape(1, 1), version=VERSION, offered=OFFERED, **form) as made:
            made.app = application.deploy(made.access, replicas=REPLICAS, needed=1)
            made.single = application.deploy(made.access, namespace="single", replicas=1, needed=0, hook=False)
            made.remove_control_plane_taints()
            made.command = dataclasses.replace(made.command, program=str(binaries.result() / "orchestrator"))
            made.command.extra["ORCHESTRATOR_SSH"] = "true"
            yield made


def client_of(site, app, *, every_s=0.1):
    """An emulated node is too slow to run the client, or to serve many requests."""
    if site.real.cluster.own_kernel:
        return ServiceClient(site.access, app, node=site.workers[0], every_s=1.0, late_s=5.0)
    return ServiceClient(site.access, app, every_s=every_s)


def nodes(site):
    return {node["name"]: node for node in site.command.json("status")["nodes"]}


def where_the_application_runs(site):
    [found] = [each for each in site.command.json("status")["applications"] if each["namespace"] == site.app.namespace]
    return found["nodes"]


def lose_the_application(site):
    """Delete it, and return the UIDs that its objects had."""
    before = application_objects(site)
    site.real.kubectl("delete", "-n", site.app.namespace, "deployments,services,poddisruptionbudgets", "--all")
    assert len(before) == 3
    return before


def application_objects(site):
    found = site.real.read("-n", site.app.namespace, "deployments,services,poddisruptionbudgets")["items"]
    return {each["kind"]: each["metadata"]["uid"] for each in found}


def wait_until_the_application_serves(site):
    fetch = f"curl -s -m 5 http://{site.app.address}:{application.PORT}/ || true"
    application.settle(site.access, replicas=REPLICAS)
    until("the application to answer", lambda: application.CONTENT in site.access.ssh(site.plane, fetch))


def cordoned(site):
    return [node for node, (_, is_cordoned) in site.kubelets().items() if is_cordoned]


def boot_ids(site):
    return {node: site.real.boot_id(node) for node in site.nodes}


class Exercises:
    """The first restore comes before the upgrade: like the published one, the old etcd image has no etcdutl."""

    def test_1_look_around(self, site):
        [worker] = site.workers

        status = site.command("status", "-v").stdout
        etcd = site.command("etcd", "status").stdout

        assert {name: node["takesWorkloads"] for name, node in nodes(site).items()} == dict.fromkeys(site.nodes, True)
        assert where_the_application_runs(site) == {worker: REPLICAS}
        for answer in (site.plane, worker, application.NAME, f"v{VERSION}"):
            assert answer in status
        for answer in (ETCD, "https://127.0.0.1:2379", "/etc/kubernetes/pki/etcd/server.crt"):
            assert answer in etcd

    def test_2_drain_and_uncordon_the_worker(self, site):
        [worker] = site.workers

        refused = site.command("drain", worker, code=20)
        with client_of(site, site.single, every_s=0.02) as client:
            site.command("drain", worker, "--ignore-daemonsets")
            answers = client.stop()
        drained = nodes(site)[worker]
        site.command("uncordon", worker)

        assert "kube-proxy" in refused.stderr
        assert "--ignore-daemonsets" in refused.stderr
        assert answers.failures == (), f"with one replica and no preStop hook: {answers}"
        assert drained["cordon"]
        assert where_the_application_runs(site) == {site.plane: REPLICAS}
        uncordoned = nodes(site)[worker]
        assert (uncordoned["cordon"], uncordoned["takesWorkloads"]) == (None, True)
        assert uncordoned["empty"]  # the reason why no pod came back
        site.real.kubectl("delete", "deployment", "-n", site.single.namespace, "--all", "--wait=false")

    def test_3_keep_a_pod_without_a_controller(self, site):
        [worker], default = site.workers, Place(site.real, "default")
        default.create(pod("hr-app", serving("hr-app"), node=worker))
        default.until_ready(1)
        before = default.pods()["hr-app"]["metadata"]["uid"]

        refused = site.command("drain", worker, "--ignore-daemonsets", code=20)
        [unmanaged] = site.command.json("unmanaged", worker)["pods"]
        site.command("drain", worker, "--ignore-daemonsets", "--force", "--dry-run", code=3)
        site.command("cordon", worker)

        assert "default/hr-app" in refused.stderr
        assert (unmanaged["name"], unmanaged["drain"]["flags"]) == ("hr-app", ["--force"])
        assert default.pods()["hr-app"]["metadata"]["uid"] == before
        assert site.kubelets()[worker] == (f"v{VERSION}", True)
        default.kubectl("delete", "pod", "hr-app")
        site.command("uncordon", worker)

    def test_5_back_up_etcd_and_export_all_resources(self, site, tmp_path):
        site.command("etcd", "backup", "--to", f"{site.plane}:{SNAPSHOT}")
        site.command("resources", "export", str(tmp_path / "export"))

        site.command("etcd", "verify", f"{site.plane}:{SNAPSHOT}")
        assert site.access.ssh(site.plane, f"stat -c %a {SNAPSHOT}") == "600\n"
        [exported] = (tmp_path / "export").glob(f"{site.app.namespace}/deployments.apps/*.yaml")
        assert yaml.safe_load(exported.read_text())["spec"]["replicas"] == REPLICAS

    def test_6_restore_with_the_api_server_down(self, site):
        lost = lose_the_application(site)
        site.access.ssh(site.plane, f"mv {API_SERVER} /root/")
        until("the API server to stop", lambda: not site.access.ssh(site.plane, "pidof kube-apiserver || true"))

        site.command("etcd", "restore", f"{site.plane}:{SNAPSHOT}", "--yes", timeout_s=RETRY_TIMEOUT_S)

        assert application_objects(site) == lost
        wait_until_the_application_serves(site)

    def test_4_upgrade_without_downtime(self, site):
        before = {node: site.host(node) for node in site.nodes}
        consent = ("--accept", "Untested") if versions.before(VERSION, 24) else ()

        with client_of(site, site.app) as client, BudgetWatch(site.access) as watch:
            site.command("upgrade", "apply", "--to", debs.minor(NEW), *consent, "--yes", timeout_s=2 * RETRY_TIMEOUT_S)
            answers, watched = client.stop(), watch.stop()

        assert answers.asked > 100
        assert answers.failures == (), str(answers)
        assert watched.shortages == ()
        assert [cordon.node for cordon in watched.cordons] == site.nodes
        assert site.kubelets() == dict.fromkeys(site.nodes, (f"v{NEW}", False))
        assert {site.running()[name] for name in COMPONENTS} == {f"v{NEW}"}
        for node in site.nodes:
            files = [*before[node]["file"], f"kubernetes.list.v{debs.minor(VERSION)}.bak"]
            assert site.host(node) == as_wanted(NEW) | {"file": files, "left": before[node]["left"]}
        assert "pre-upgrade" in [each["reason"] for each in site.command.json("etcd", "list")["snapshots"]]

    def test_6_restore_with_the_api_server_up(self, site):
        site.command("etcd", "backup", "--to", f"{site.plane}:{LATER_SNAPSHOT}")
        lost = lose_the_application(site)

        done = site.command.json("etcd", "restore", f"{site.plane}:{LATER_SNAPSHOT}", "--yes")

        assert application_objects(site) == lost
        wait_until_the_application_serves(site)
        site.command(*done["restore"]["diff"].split()[1:])
        lose_the_application(site)  # the drains from here on need not wait for it

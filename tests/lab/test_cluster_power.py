"""`cluster stop` and `cluster start` on real nodes, compared with `poweroff` on all hosts at once.

`pytest -s` prints the durations, and the confirmed writes that each way loses.
"""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import cluster, progress
from lab.state import Shape
from lab.upgrades.access import Access
from tests.lab.powering import ROWS, Customer, in_order, namespaces, open_shop, serving, take_diary
from tests.lab.real import claimed, controller, disk_of, job, pod, ready, since, until
from tests.lab.upgrading import Site, ended, own_cluster, until_reported

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
STOP, START = ("cluster", "stop", "--yes", "--ssh"), ("cluster", "start", "--yes", "--ssh")
EVENTS = ("--log-format", "json")
LEFT = "ls /var/lib/orchestrator/stopped.json /etc/systemd/system/*.d/orchestrator-hold-* 2> /dev/null || true"


def as_it_is(real):
    """What a stop and a start have to leave as it is: cordons, taints, and the specification of all applications."""
    found = real.read("nodes,deployments,statefulsets,daemonsets", "--all-namespaces")["items"]
    return {(each["kind"], each["metadata"]["name"]): each["spec"] for each in found}


def whole(result):
    """The applications of a start's result, all of which have their ready pods again."""
    assert [each for each in result["applications"] if each["ready"] < each["readyBefore"]] == []
    return {each["name"]: each["ready"] for each in result["applications"]}


def test_a_cluster_stops_and_starts_in_order_and_no_confirmed_write_is_lost(real, tmp_path):
    access = Access(real.cluster)
    orchestrator = Site(real, access, None).operator(tmp_path)
    one, two = access.workers()
    with namespaces(real, "cluster-power") as (shop, office, storage):
        open_shop(shop, office, storage, one.name, two.name)
        before = as_it_is(real)
        take_diary(access)

        try:
            with Customer(shop, "queue", two) as customer:
                orchestrator(*STOP)
            answered = real.attempt("get", "nodes", "--request-timeout=1s").returncode == 0
        finally:
            result = orchestrator.json(*START)

        diary = take_diary(access)
        assert not answered
        assert in_order(
            diary, "end queue", "end database", "end driver", "start driver", "start database", "start queue"
        )
        assert customer.missing(access.ssh(one.name, f"cat {ROWS}; rm {ROWS}")) == []
        assert {"database": 1, "queue": 1, "web": 2, "notebook": 1}.items() <= whole(result).items()
        assert before == as_it_is(real)


# ---- clusters of their own ------------------------------------------------------------------------------------------


def hosts_of(site):
    return [node for node in site.real.cluster.nodes() if node.role != "load-balancer"]


def stay_off(site):
    """Docker restarts a node that has exited, which is how it reboots. These nodes must stay off."""
    cluster.daemon().run("update", "--restart=no", *(host.name for host in hosts_of(site)))


def until_off(site):
    def running():
        return cluster.daemon().run("inspect", "--format={{.State.Running}}", *(host.name for host in hosts_of(site)))

    until("all hosts to be off", lambda: "true" not in running())


def power_on(site, hosts):
    for host in hosts:
        cluster.power(host, site.real.cluster, "on")


def nothing_is_left(site):
    return not any(site.access.ssh(host.name, LEFT) for host in hosts_of(site))


def writes(site, shop, outage):
    """Write to the database and to the queue through an outage. Return name -> confirmed writes, and those missing."""
    one, two = site.access.workers()
    with Customer(shop, "database", one) as direct, Customer(shop, "queue", two) as queued:
        until("some writes", lambda: len(queued.confirmed) > 50)
        outage()
        direct.until_served()
        queued.until_served()
    held = shop.kubectl("exec", "deployment/queue", "--", "/bin/busybox", "cat", "/kept")
    rows = site.access.ssh(one.name, f"cat {ROWS}") + held
    return {
        "database": (len(direct.confirmed), direct.missing(rows)),
        "queue": (len(queued.confirmed), queued.missing(rows)),
    }


def test_five_hosts_stop_and_start_from_another_machine_compared_with_plain_poweroff(tmp_path):
    with own_cluster("power-five", tmp_path, shape=Shape(3, 2)) as site, namespaces(site.real, "shop") as places:
        shop, office, _ = places
        open_shop(*places, *site.workers)
        office.kubectl("exec", "notebook", "--", "/bin/sh", "-c", "echo draft > /scratch/page")
        site.real.kubectl("cordon", site.planes[1])
        until("the cordon's taint", lambda: len(site.real.node(site.planes[1])["spec"]["taints"]) == 2)
        stay_off(site)
        before, colleague, hosts = as_it_is(site.real), site.operator(tmp_path / "colleague"), hosts_of(site)
        take_diary(site.access)

        def in_order_off_and_on():
            began = time.monotonic()
            progress.say(site.command(*STOP, "--poweroff", timeout_s=600).stderr)
            progress.say(f"cluster stop: {since(began)} s")
            until_off(site)
            first = site.access.control_planes()[2]
            power_on(site, [first])
            process = colleague.start(*START, "--via", first.name, "-o", "json")
            until("it to ask for the hosts", lambda: "power on" in colleague.stderr or process.poll() is not None)
            power_on(site, reversed(hosts))
            began = time.monotonic()
            progress.say(ended(colleague, process).partition("\n}\n")[2])
            progress.say(f"cluster start, from when all hosts are on: {since(began)} s")

        def all_at_once():
            with ThreadPoolExecutor(len(hosts)) as pool:
                pool.map(lambda host: site.real.ssh(host.name, "systemctl poweroff", code=None), hosts)
            until_off(site)
            power_on(site, reversed(hosts))
            began = time.monotonic()
            result = json.loads(site.command(*START, "-o", "json", timeout_s=600).stdout)
            progress.say(f"after poweroff: {whole(result)} in {since(began)} s")

        ordered = writes(site, shop, in_order_off_and_on)
        diary = take_diary(site.access)
        progress.say(
            f"cluster stop and start: { {name: (n, len(lost)) for name, (n, lost) in ordered.items()} } {diary}"
        )
        assert [lost for _, lost in ordered.values()] == [[], []]
        assert in_order(
            diary, "end queue", "end database", "end driver", "start driver", "start database", "start queue"
        )
        assert before == as_it_is(site.real)
        assert sum(map(ready, shop.pods().values())) == 4
        assert office.said("notebook", "cat", "/scratch/page") == "draft\n"
        assert nothing_is_left(site)

        plain = writes(site, shop, all_at_once)
        diary = take_diary(site.access)
        progress.say(f"poweroff: { {name: (n, len(lost)) for name, (n, lost) in plain.items()} } {diary}")
        assert plain["database"][1] == []


def killed_in(site, words, action):
    """Kill a command when it has begun a step of this kind."""
    process = site.command.start(*words, *EVENTS)
    until_reported(site.command, process, action)
    process.kill()
    process.wait()


def unreachable_webhook(namespace):
    """Refuses every change of a pod in the namespace, as a webhook does whose pods are down."""
    hook = {
        "name": "down.lab.example",
        "clientConfig": {"service": {"namespace": namespace, "name": "none"}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods"]}],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
    return {**kind, "metadata": {"name": "down"}, "webhooks": [hook]}


def test_stops_are_killed_a_webhook_is_down_and_a_host_returns_late(tmp_path):
    with own_cluster("power-cases", tmp_path, shape=Shape(1, 1)) as site, namespaces(site.real, "shop") as places:
        shop, office, _ = places
        [worker] = site.access.workers()
        open_shop(*places, worker.name, worker.name)
        ordinals = serving("ordinal", end="NAME=$(hostname)")
        del ordinals["containers"][0]["readinessProbe"]  # with one, a stop leaves them in place
        shop.create(controller("StatefulSet", "ordinal", ordinals, serviceName="none", replicas=3))
        files = {"name": "files", "persistentVolumeClaim": {"claimName": "files"}}
        archive = serving("archive", volumes=[files], mounts=[{"name": "files", "mountPath": "/a", "subPath": "a"}])
        office.create(*claimed(office.name, "files", disk_of(worker.name)), pod("archive", archive))
        office.create(job("import", serving("import"), backoffLimit=1))
        shop.until_ready(7)
        office.until_ready(3)
        office.kubectl("exec", "archive", "--", "/bin/sh", "-c", "echo kept > /a/page")
        before = as_it_is(site.real)

        killed_in(site, STOP, "power.delete")
        assert "orchestrator cluster start" in site.command("status").stdout
        assert "10 of 10" in site.command("undo", "last", "--yes", timeout_s=300).stdout
        assert before == as_it_is(site.real)

        shop.create(unreachable_webhook(shop.name))
        take_diary(site.access)
        killed_in(site, STOP, "power.halt")
        site.command("resume", "last", timeout_s=300)
        assert in_order(take_diary(site.access), "end ordinal-2", "end ordinal-1", "end ordinal-0", "end archive")
        assert "volume-subpaths" not in site.access.ssh(worker.name, "cat /proc/1/mounts")

        cluster.power(worker, site.real.cluster, "off")
        assert f"--skip-node {worker.name}" in site.command(*START, "--timeout", "1s", code=11).stderr
        killed_in(site, (*START, "--skip-node", worker.name), "power.admit")
        power_on(site, [worker])
        started = site.command(*START, "--stage-timeout", "5s", timeout_s=600)
        progress.say(started.stderr + started.stdout)

        assert 'failed calling webhook "down.lab.example"' in started.stderr
        assert sum(map(ready, shop.pods().values())) == 7
        assert office.said("archive", "cat", "/a/page") == "kept\n"
        assert before == as_it_is(site.real)
        assert nothing_is_left(site)
        assert site.command.json(*START)["run"] is None


def test_services_stop_and_start_on_hosts_that_are_not_nodes(tmp_path):
    form = {"scratch": "hard-way", "own_etcd_hosts": 1, "packages": "none"}
    with (
        own_cluster("power-units", tmp_path, shape=Shape(1, 1), **form) as site,
        namespaces(site.real, "shop") as places,
    ):
        [worker] = site.workers
        open_shop(*places, worker, worker)
        before, colleague = as_it_is(site.real), site.operator(tmp_path / "colleague")
        stay_off(site)

        progress.say(site.command(*STOP, "--poweroff", timeout_s=300).stderr)
        until_off(site)
        power_on(site, hosts_of(site))
        running = [site.access.ssh(host.name, "pgrep -l '^(kube|etcd)' || true") for host in hosts_of(site)]
        started = colleague(*START, "--via", site.plane, "-o", "json", timeout_s=600)
        progress.say(started.stderr)

        assert running == ["", "", ""]
        assert whole(json.loads(started.stdout))["database"] == 1
        assert before == as_it_is(site.real)
        assert nothing_is_left(site)

"""`cluster stop` and `cluster start` on real nodes, and beside them `poweroff` on all hosts at once.

`pytest -s` prints the figures of docs/cluster.md.
"""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import cluster, progress
from lab.state import Shape
from lab.upgrades.access import Access
from tests.lab.powering import ROWS, Customer, in_order, namespaces, open_shop, take_diary
from tests.lab.real import ready, since, until
from tests.lab.upgrading import ended, own_cluster

pytestmark = pytest.mark.lab
STOP, START = ("cluster", "stop", "--yes"), ("cluster", "start", "--yes")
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


def test_a_cluster_stops_and_starts_in_order_and_no_confirmed_write_is_lost(real, orchestrator):
    access = Access(real.cluster)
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
    """Docker starts a node again that has ended, which makes its reboot. These are to power off."""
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


@pytest.mark.lab_full
def test_five_hosts_go_off_and_a_colleague_starts_them_beside_poweroff_on_all_at_once(tmp_path):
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
            progress.say(site.command(*STOP, "--poweroff", "--ssh", timeout_s=600).stderr)
            progress.say(f"cluster stop: {since(began)} s")
            until_off(site)
            first = site.access.control_planes()[2]
            power_on(site, [first])
            process = colleague.start(*START, "--ssh", "--node", first.name, "-o", "json")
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
            result = json.loads(site.command(*START, "--ssh", "-o", "json", timeout_s=600).stdout)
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

"""Updates of nodes' systems with real packages and reboots: the application serves on, and nodes are left as found."""

import random
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import pairwise
from types import SimpleNamespace

import pytest

from lab import cluster, progress, ssh, systempackages
from lab.upgrades import application
from lab.upgrades.askers import ServiceClient
from lab.upgrades.budgets import BudgetWatch
from tests.lab.real import WORKER, WORKER2, lab, pod, serving, until
from tests.lab.upgrading import PREPARE, RESUME, RETRY_TIMEOUT_S, ended, events, events_in, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
NAME = "os"
UPGRADE = ("os-upgrade", "--yes", "--ssh", "--log-format", "json")
WITHOUT_DRAIN = ("os-upgrade", "--yes", "--ssh", "--packages", "lab-plain", "--reboot", "never")
#: A hook of apt, and how it deletes the routes to pods of other nodes.
HOOK, CUT_OFF = "/etc/apt/apt.conf.d/99network", "ip route flush root 198.19.0.0/16 dev eth0"
SEED = 1701
#: How long an update of all three nodes takes at least.
WHOLE_S = 60
#: How long a network stays cut, or a machine without power.
AWAY_S = 20
SETTINGS = "/etc/lab-plain.conf"
_LOOK = f"""
dpkg-query -W -f '${{Package}} ${{Version}}\\n' {" ".join(systempackages.PACKAGES)}
dpkg --audit
ls -d /run/reboot-required /var/lib/orchestrator/* 2> /dev/null || true
"""
UPDATED = [f"{name} {systempackages.NEWER}" for name in systempackages.PACKAGES]


def older(*nodes):
    """These nodes have updates again."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda node: lab("packages", node, "older"), nodes))


def host(site, node):
    """Versions of the lab's packages, what dpkg complains of, and what was left behind."""
    return site.access.ssh(node, _LOOK).splitlines()


def boots(real):
    return {node["metadata"]["name"]: node["status"]["nodeInfo"]["bootID"] for node in real.read("nodes")["items"]}


def cordoned(real):
    return [node["metadata"]["name"] for node in real.read("nodes")["items"] if node["spec"].get("unschedulable")]


def out_of_service(held, node, at):
    return any(each.node == node and each.since <= at <= each.until for each in held.cordons)


@pytest.fixture
def by_ssh(real, orchestrator):
    """The command, for nodes that may reboot."""
    (orchestrator.home / ".ssh").mkdir(mode=0o700)
    shutil.copy(ssh.config(real.cluster), orchestrator.home / ".ssh" / "config")
    return orchestrator


def test_hosts_that_would_not_come_back_are_reported_before_the_first_cordon(real, by_ssh):
    half = "sed -i '/^Package: kubectl$/,/^$/ s/ok installed/ok half-configured/' /var/lib/dpkg/status"
    real.ssh(WORKER, "systemctl disable kubelet")
    real.ssh(WORKER2, half)
    before = boots(real)
    try:
        said = " ".join(by_ssh("reboot", WORKER, WORKER2, "--yes", "--ssh", code=20).stderr.split())
    finally:
        real.ssh(WORKER, "systemctl enable kubelet")
        real.ssh(WORKER2, "dpkg --configure kubectl")

    assert f"NotEnabled ({WORKER})" in said
    assert f"UnfinishedPackages ({WORKER2})" in said
    assert (cordoned(real), boots(real)) == ([], before)


def test_an_update_that_breaks_the_pod_network_fails_the_health_check(real, place, orchestrator):
    """As networkd does, which deletes routes that it did not set when an update of systemd restarts it."""
    (orchestrator.home / ".ssh").mkdir(mode=0o700)
    shutil.copy(ssh.config(real.cluster), orchestrator.home / ".ssh" / "config")
    place.create(pod("elsewhere", serving("here"), node=WORKER2))
    place.until_ready(1)
    lab("packages", WORKER, "older")
    real.ssh(WORKER, f"echo 'DPkg::Post-Invoke {{\"{CUT_OFF}\";}};' > {HOOK}")

    try:
        updating = orchestrator.start(*WITHOUT_DRAIN, WORKER)
        until("the health check, or the end", lambda: "routes" in orchestrator.stderr or updating.poll() is not None)
    finally:
        real.ssh(WORKER, f"rm {HOOK}; systemctl restart pod-routes")

    said = ended(orchestrator, updating)
    assert "routes" in said
    assert f"node/{WORKER} updated" in said


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with own_cluster(NAME, tmp_path_factory.mktemp("os")) as made:
        made.app = application.deploy(made.access)
        yield made


@pytest.fixture
def operator(site, tmp_path):
    """Somebody with no runs yet."""
    command = site.operator(tmp_path / "operator")
    yield command
    command.end()


@pytest.fixture(scope="module")
def story(site, tmp_path_factory):
    """All nodes are updated once, the control plane cordoned before; somebody on each worker asks the application."""
    reported, run = SimpleNamespace(), site.operator(tmp_path_factory.mktemp("story") / "operator")
    older(*site.nodes)
    site.access.ssh(site.workers[0], f"echo mine > {SETTINGS}")
    site.real.kubectl("cordon", site.plane)
    reported.before = boots(site.real)
    askers = {node: ServiceClient(site.access, site.app, node=node) for node in site.workers}
    with ExitStack() as stack:
        for asker in askers.values():
            stack.enter_context(asker)
        watch = stack.enter_context(BudgetWatch(site.access))
        reported.apply = run(*UPGRADE, "--all", timeout_s=RETRY_TIMEOUT_S)
        reported.answers, reported.held = {node: asker.stop() for node, asker in askers.items()}, watch.stop()
    reported.after, reported.cordoned = boots(site.real), cordoned(site.real)
    reported.again = run(*UPGRADE, "--all", timeout_s=RETRY_TIMEOUT_S)
    site.real.kubectl("uncordon", site.plane)
    return reported


def test_every_node_is_updated_and_rebooted(site, story):
    assert {node: host(site, node) for node in site.nodes} == dict.fromkeys(site.nodes, UPDATED)
    assert [node for node in site.nodes if story.before[node] == story.after[node]] == []


def test_nodes_are_out_of_service_one_after_another_and_left_as_found(site, story):
    workers = [each for each in story.held.cordons if each.node in site.workers]

    assert story.cordoned == [site.plane]
    assert sorted(each.node for each in workers) == site.workers
    assert all(before.until <= after.since for before, after in pairwise(workers))


def test_the_application_answers_all_the_time(site, story):
    """Whoever asks on a worker has no network while it boots; the other worker is in service then."""
    noticed = {
        node: [answer for answer in answers.failures if not out_of_service(story.held, node, answer.asked_at)]
        for node, answers in story.answers.items()
    }

    assert noticed == {node: [] for node in site.workers}
    assert story.held.shortages == ()


def test_locally_modified_settings_are_kept(site, story):
    assert site.access.ssh(site.workers[0], f"cat {SETTINGS}") == "mine\n"


def test_second_run_has_nothing_to_do(site, story):
    assert events_in(story.again.stderr) == []


def wait(process, seconds):
    """Let time pass while the command works, or until it ends."""
    with suppress(subprocess.TimeoutExpired):
        process.wait(seconds)


def killed(site, node, process):
    process.kill()


def cut_off(site, node, process):
    lab("network", node, "cut")
    wait(process, AWAY_S)
    lab("network", node, "heal")


def without_power(site, node, process):
    lab("power", node, "off")
    wait(process, AWAY_S)
    lab("power", node, "on")


def resumed(operator, process):
    """Resume the run until it is done; a run that waits out the fault needs no help."""
    codes = [process.wait(RETRY_TIMEOUT_S)]
    while codes[-1]:
        assert len(codes) < 5, f"{codes}\n{operator.stderr}"
        codes.append(operator.start(*RESUME).wait(RETRY_TIMEOUT_S))
    return codes


@pytest.mark.parametrize("fault", [killed, cut_off, without_power])
@pytest.mark.parametrize("place", range(3))
def test_a_run_resumes_after_a_fault_at_a_random_moment(site, operator, fault, place):
    chance = random.Random(f"{SEED} {fault.__name__} {place}")
    older(*site.nodes)
    before, node, after_s = boots(site.real), chance.choice(site.nodes), chance.uniform(0, WHOLE_S)

    process = operator.start(*UPGRADE, "--all")
    until("the run to begin", lambda: any(event["event"] == "run.started" for event in events(operator)))
    wait(process, after_s)
    fault(site, node, process)
    codes = resumed(operator, process)

    progress.say(f"{fault.__name__} {node} after {after_s:.1f} s: {codes}")
    assert {node: host(site, node) for node in site.nodes} == dict.fromkeys(site.nodes, UPDATED)
    assert [node for node, boot in boots(site.real).items() if boot == before[node]] == []
    assert cordoned(site.real) == []


def test_a_worker_that_does_not_come_back_stops_the_run(site, operator):
    """The other worker stays in service, and the run continues once someone powers the node on."""
    first, second = site.workers
    older(first, second)
    before = boots(site.real)
    cluster.daemon().run("update", "--restart=no", first)

    said = ended(operator, operator.start(*UPGRADE, first, second, "--reboot-timeout", "60s"), code=30)
    stopped = cordoned(site.real), boots(site.real)[second]
    cluster.daemon().run("update", "--restart=unless-stopped", first)
    lab("power", first, "on")
    operator(*RESUME, timeout_s=RETRY_TIMEOUT_S)

    assert f"{first} has been unreachable" in said
    assert stopped == ([first], before[second])
    assert {node: host(site, node) for node in site.workers} == dict.fromkeys(site.workers, UPDATED)
    assert cordoned(site.real) == []


def test_control_plane_node_loses_power_during_dpkg(site, operator):
    site.access.ssh(site.plane, PREPARE)
    older(site.plane)
    site.access.ssh(site.plane, "echo 60 > /run/slow")

    process = operator.start(*UPGRADE, site.plane)
    until("dpkg to be half-way", lambda: "yes" in site.access.ssh(site.plane, "[ ! -e /run/slowed ] || echo yes"))
    lab("power", site.plane, "cycle")
    codes = resumed(operator, process)

    progress.say(f"{codes}")
    assert host(site, site.plane) == UPDATED
    assert cordoned(site.real) == []

"""What goes wrong around an upgrade: each fault ends at the wanted version or in a clear refusal, the cluster serving.

One cluster for most of them. A test asks for what it needs, a control plane or a worker at the old or the new version,
so each can be run alone.
"""

import random
import shlex
import signal
import subprocess
import time

import pytest

from lab import progress, ssh
from lab.upgrades import application
from tests.lab.real import lab, until
from tests.lab.upgrading import (
    APPLY,
    ARCHIVES,
    COMPONENTS,
    FILL,
    FRONTEND,
    HOLDER,
    LIST,
    NEW,
    OLD,
    PREPARE,
    RESET,
    RESUME,
    RETRY_TIMEOUT_S,
    as_wanted,
    cut,
    ended,
    events,
    events_in,
    own_cluster,
    seen,
    stale_mirror,
    unharmed,
    until_in_the_middle_of_kubeadm,
    until_reported,
    watched,
)

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
NAME, KILLED = "uf-faults", "uf-killed"
#: Kills while the control plane is upgraded, and then while workers are, which takes a fifth of the time.
KILLS, KILLS_BEFORE, SEED, LONGEST_S, LONGEST_ON_WORKERS_S = 15, 10, 1937, 18, 8
#: The wave that upgrades the control plane; those before download and prepare, those after are of workers.
CONTROL_PLANE_WAVE = 3
ROLLBACK = ("upgrade", "rollback")
AT_A_VERSION = ("package", "held", "minor", "kubelet", "left")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with own_cluster(NAME, tmp_path_factory.mktemp("faults")) as made:
        for worker in made.workers:
            made.access.ssh(worker, PREPARE)
        made.app = application.deploy(made.access)
        yield made


@pytest.fixture
def operator(site, tmp_path):
    """Somebody with no runs yet."""
    command = site.operator(tmp_path / "operator")
    yield command
    command.end()


def roll_back(command, plane):
    """Roll back, and return each attempt's output. Restoring old data drops the lease, so it may have to resume."""
    words, said = (*ROLLBACK, plane, "--yes", "--ssh"), []
    while len(said) < 5:
        process = command.start(*words)
        process.wait(RETRY_TIMEOUT_S)
        said.append(f"exit code {process.returncode}: {command.stderr[-600:]}")
        progress.say(said[-1])
        if process.returncode == 0:
            return said
        assert process.returncode in (12, 21), said
        words = RESUME[:2]
    raise AssertionError(said)


@pytest.fixture
def old_plane(site):
    """A control plane of the old version, and so all nodes."""
    site.real.until_served(300)
    if site.running()["kube-apiserver"] != f"v{OLD}":
        for worker in site.workers:
            reset(site, worker)
        roll_back(site.command, site.plane)
    spread(site)
    return site.plane


@pytest.fixture
def new_plane(site):
    if site.running()["kube-apiserver"] != f"v{NEW}":
        site.command(*APPLY, "--nodes", site.plane, timeout_s=RETRY_TIMEOUT_S)
    return site.plane


@pytest.fixture
def once_upgraded(site):
    """A control plane that has been upgraded, and may have gone back."""
    if not site.access.ssh(site.plane, "ls -d /etc/kubernetes/tmp/kubeadm-backup-manifests-* 2> /dev/null || true"):
        site.command(*APPLY, "--nodes", site.plane, timeout_s=RETRY_TIMEOUT_S)


@pytest.fixture
def rolled_back(once_upgraded, old_plane):
    """A control plane of the old version that was of the new one before."""
    return old_plane


@pytest.fixture
def workers(site, new_plane):
    """Two of the old version, behind a control plane of the new one."""
    for worker in site.workers:
        if site.host(worker) != as_wanted(OLD, moved=False) or site.kubelets()[worker] != (f"v{OLD}", False):
            reset(site, worker)
    spread(site)
    return site.workers


@pytest.fixture
def worker(workers):
    return workers[0]


def reset(site, worker):
    """As it was before any upgrade."""
    site.access.ssh(worker, RESET)
    site.real.kubectl("uncordon", worker)
    until(f"{worker} to be as before", lambda: site.kubelets()[worker] == (f"v{OLD}", False))
    site.real.until_ready(worker)


def spread(site):
    """Pods of the application on both workers."""
    pods = site.real.read("-n", site.app.namespace, "pods")["items"]
    if {pod["spec"].get("nodeName") for pod in pods} != set(site.workers):
        renew(site)
    application.settle(site.access)


def renew(site):
    """Restart the application's pods. This only works on nodes that are in sync with the API."""
    where = ("-n", site.app.namespace, "rollout")
    site.real.kubectl(*where, "restart", f"deployment/{application.NAME}")
    site.real.kubectl(*where, "status", f"deployment/{application.NAME}", "--timeout=120s")


def assert_upgraded(site, worker):
    """It is at the new version, in service, and nothing is left on its host; each package was moved once."""
    assert site.host(worker) == as_wanted()
    until(f"the API to know {worker}", lambda: site.kubelets()[worker] == (f"v{NEW}", False))
    assert {package: site.installs(worker, package) for package in ("kubeadm", "kubelet")} == {
        "kubeadm": 1,
        "kubelet": 1,
    }


def there(site, plane):
    """A control plane is at the new version. Ways back before may have left copies of its package sources."""
    host, wanted = site.host(plane), as_wanted()
    assert set(host.pop("file")) >= set(wanted.pop("file"))
    assert host == wanted


def untouched(site, worker):
    """Nothing was done to it."""
    assert site.host(worker) == as_wanted(OLD, moved=False)
    assert site.kubelets()[worker] == (f"v{OLD}", False)


# ---- the command itself ---------------------------------------------------------------------------------------------


def until_at_work(command, process, *, after_wave):
    """Wait until it works on a later wave, or has exited."""

    def so():
        reported = any(each["event"] == "wave.started" and each["wave"] > after_wave for each in events(command))
        return reported or process.poll() is not None

    until(f"a wave after {after_wave}", so, RETRY_TIMEOUT_S)


def killed_again_and_again(command):
    """Kill it at random moments until it was killed often enough, or is done; the moments.

    One that is resumed while the only API server is away, or has not read its roles, says so and is resumed again.
    """
    chance, moments, words = random.Random(SEED), [], APPLY
    while True:
        process = command.start(*words)
        on_workers = len(moments) >= KILLS_BEFORE
        until_at_work(command, process, after_wave=CONTROL_PLANE_WAVE if on_workers else 0)
        pause_s = round(chance.uniform(0.5, LONGEST_ON_WORKERS_S if on_workers else LONGEST_S), 1)
        try:
            process.wait(pause_s if len(moments) < KILLS else RETRY_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            reported = events(command)
            moments.append(
                f"after {pause_s} s: {reported[-1].get('step', reported[-1]['event']) if reported else 'no event yet'}"
            )
            progress.say(f"killed {moments[-1]}")
        else:
            if process.returncode == 0:
                return moments
            assert process.returncode == 12, f"after {moments}:\n{command.stderr}"
            assert "lock" in command.stderr
            progress.say(f"no API server to resume with: {events(command)[-1]['why'][-160:]}")
        words = RESUME if command.runs.exists() and list(command.runs.iterdir()) else APPLY


def test_upgrade_killed_at_random_finishes_without_repeating_work(tmp_path):
    with own_cluster(KILLED, tmp_path) as site:
        site.app = application.deploy(site.access)
        with watched(site) as (client, watch):
            moments = killed_again_and_again(site.command)
            unharmed(client, watch)

        backups = site.access.ssh(site.plane, "ls -d /etc/kubernetes/tmp/kubeadm-backup-*").split()
        installs = {(node, name): site.installs(node, name) for node in site.nodes for name in ("kubeadm", "kubelet")}
        progress.say(f"killed {len(moments)} times: {moments}; {backups}")
        assert len(moments) > KILLS - 4
        assert {node: site.host(node) for node in site.nodes} == dict.fromkeys(site.nodes, as_wanted())
        assert site.kubelets() == dict.fromkeys(site.nodes, (f"v{NEW}", False))
        assert {name: site.running()[name] for name in COMPONENTS} == dict.fromkeys(COMPONENTS, f"v{NEW}")
        assert set(installs.values()) == {1}, installs
        assert len([path for path in backups if "manifests" in path]) == 1, backups


# ---- a control plane ------------------------------------------------------------------------------------------------


def test_failed_kubeadm_reports_the_state_and_can_be_resumed(site, old_plane, operator):
    only, tmp = ("--nodes", old_plane), "/etc/kubernetes/tmp"
    site.access.ssh(old_plane, f"if [ -e {tmp} ]; then mv {tmp} {tmp}.kept; fi; : > {tmp}")
    refused = operator(*APPLY, *only, code=11, timeout_s=RETRY_TIMEOUT_S).stderr
    site.access.ssh(old_plane, f"rm {tmp}; if [ -e {tmp}.kept ]; then mv {tmp}.kept {tmp}; fi")

    process = operator.start(*RESUME)
    until_in_the_middle_of_kubeadm(operator, process)
    site.access.ssh(old_plane, "pkill -KILL -x kubeadm")
    killed = ended(operator, process, code=11)
    site.real.until_served(300)
    done = operator(*RESUME, timeout_s=RETRY_TIMEOUT_S)

    progress.say(f"without its directory: {refused[-1500:]}\nkilled: {killed[-1500:]}\n{done.stdout}")
    assert ["etcd.yaml" in said for said in (refused, killed)] == [False, True]
    for said in (refused, killed):
        assert "orchestrator resume " in said
        assert f"orchestrator upgrade rollback {old_plane}" in said
    there(site, old_plane)


def test_kubeadms_own_rollback_is_reported_and_can_be_resumed(site, old_plane, operator):
    """The kubelet is stopped in the middle: kubeadm waits five minutes for it, and gives up."""
    process = operator.start(*APPLY, "--nodes", old_plane)
    until_in_the_middle_of_kubeadm(operator, process, "kube-controller-manager")
    site.access.ssh(old_plane, "systemctl stop kubelet")
    failed = ended(operator, process, code=11)
    site.access.ssh(old_plane, "systemctl start kubelet")
    moved = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
    site.real.until_served(300)
    until("old ones to run", lambda: {site.running().get(name) for name in moved} == {f"v{OLD}"}, 300)

    done = operator(*RESUME, timeout_s=RETRY_TIMEOUT_S)

    progress.say(f"moved back: {failed[-2000:]}\n{done.stdout}")
    assert "restored" in failed
    assert "orchestrator resume " in failed
    there(site, old_plane)


def test_hanging_kubeadm_times_out_and_can_be_resumed(site, old_plane, operator):
    process = operator.start(*APPLY, "--nodes", old_plane, "--kubeadm-timeout", "90s")
    until_in_the_middle_of_kubeadm(operator, process)
    site.access.ssh(old_plane, "pkill -STOP -x kubeadm")
    hung = ended(operator, process, code=11)
    left = site.access.ssh(old_plane, "pidof kubeadm || true")
    site.real.until_served(300)

    done = operator(*RESUME, timeout_s=RETRY_TIMEOUT_S)

    progress.say(f"hung: {hung[-2000:]}\n{done.stdout}")
    assert "1m30s" in hung
    assert "kubeadm-backup-manifests-" in hung
    assert "orchestrator resume " in hung
    assert f"orchestrator upgrade rollback {old_plane}" in hung
    assert left == ""
    there(site, old_plane)


def test_a_disk_that_fills_under_kubeadm_stops_it_before_anything_is_replaced(site, old_plane, operator):
    """It copies etcd's data first."""
    tmp = "/etc/kubernetes/tmp"
    site.access.ssh(old_plane, f"mkdir -p {tmp}; mount -t tmpfs -o size=4m,mode=700 full {tmp}")
    try:
        refused = operator(*APPLY, "--nodes", old_plane, code=20).stderr
        accepted = ("--accept", "DiskSpace")
        failed = operator(*APPLY, *accepted, "--nodes", old_plane, code=11, timeout_s=RETRY_TIMEOUT_S).stderr
    finally:
        site.access.ssh(old_plane, f"umount {tmp}")
    serves = site.running()
    operator(*RESUME, timeout_s=RETRY_TIMEOUT_S)

    progress.say(f"{refused[-600:]}\n{failed[-1500:]}")
    assert f"DiskSpace ({old_plane})" in " ".join(refused.split())
    assert "No space left on device" in failed
    assert "not replace" in failed
    assert {serves[name] for name in COMPONENTS} == {f"v{OLD}"}
    there(site, old_plane)


def test_only_control_plane_node_is_rolled_back_without_the_api(site, old_plane, operator):
    """Somebody's flag is one that it does not take."""
    known = site.real.read("namespace", "kube-system")["metadata"]["uid"]
    with watched(site, by=site.workers[0]) as (client, watch):
        process = operator.start(*APPLY, "--nodes", old_plane)
        until_reported(operator, process, "kubelet.upgrade")
        site.access.ssh(
            old_plane,
            "sed -i '/- kube-apiserver$/a\\    - --no-such-flag' /etc/kubernetes/manifests/kube-apiserver.yaml",
        )
        process.wait(RETRY_TIMEOUT_S)
        stopped = operator.stderr
        operator(*ROLLBACK, old_plane, "--dry-run", code=20, timeout_s=RETRY_TIMEOUT_S)  # the flag would be kept
        shown = operator(*ROLLBACK, old_plane, "--old-settings", "--dry-run", code=3, timeout_s=RETRY_TIMEOUT_S)
        done = operator(*ROLLBACK, old_plane, "--old-settings", "--yes", timeout_s=RETRY_TIMEOUT_S)
        again = operator(*ROLLBACK, old_plane, "--yes", "--ssh", code=20, timeout_s=RETRY_TIMEOUT_S)
        unharmed(client, watch)
    renew(site)

    running, host = site.running(), site.host(old_plane)
    progress.say(f"{stopped[-1500:]}\n{shown.stdout}{shown.stderr}\n{done.stdout}{done.stderr}\n{again.stderr}")
    assert process.returncode not in (0, 1, 2)
    assert f"orchestrator upgrade rollback {old_plane}" in stopped
    assert "already down" in shown.stderr
    assert {name: running[name] for name in COMPONENTS} == dict.fromkeys(COMPONENTS, f"v{OLD}")
    parts = [part for part in AT_A_VERSION if part != "left"]  # it belongs to the upgrade, which was never resumed
    assert {part: host[part] for part in parts} == {part: as_wanted(OLD)[part] for part in parts}
    assert {version for version, _ in site.kubelets().values()} == {f"v{OLD}"}
    assert site.real.read("namespace", "kube-system")["metadata"]["uid"] == known
    site.real.kubectl("uncordon", old_plane)
    site.access.ssh(old_plane, "rm -rf /var/lib/orchestrator")


# ---- workers --------------------------------------------------------------------------------------------------------


def until_half_installed(site, worker, command, process, *, slow_s):
    """Return when dpkg has unpacked the kubelet and configured nothing; it stays there for so long."""
    until_reported(command, process, "node.drain")
    site.access.ssh(worker, f"echo {slow_s} > /run/slow")
    slowed = "if [ -e /run/slowed ]; then echo yes; fi"
    until("dpkg to be half-way", lambda: site.access.ssh(worker, slowed) == "yes\n")


def hook(site, worker, script):
    """An option that has a command run on the worker when everything is fetched and nothing is done."""
    words = shlex.join(["ssh", "-F", str(ssh.config(site.real.cluster)), worker, script])
    return "--before-node", words


def test_worker_loses_power_while_its_packages_are_installed(site, worker, operator):
    with watched(site) as (client, watch):
        process = operator.start(*APPLY, "--nodes", worker)
        until_half_installed(site, worker, operator, process, slow_s=60)
        lab("power", worker, "off")
        try:
            until("that to be reported", lambda: "retry.scheduled" in operator.stderr)
        finally:
            lab("power", worker, "on")
        said = ended(operator, process, code=11)
        site.real.until_ready(worker)
        broken = site.access.ssh(worker, "dpkg --audit; apt-mark showhold")
        operator(*RESUME, timeout_s=RETRY_TIMEOUT_S)
        unharmed(client, watch)

    progress.say(f"{said[-900:]}\nleft by it: {broken}")
    assert worker in said
    assert "orchestrator resume " in said
    assert_upgraded(site, worker)


def test_the_network_of_a_worker_is_cut_while_apt_works_there(site, worker, operator):
    with watched(site) as (client, watch):
        process = operator.start(*APPLY, "--nodes", worker)
        until_half_installed(site, worker, operator, process, slow_s=5)
        cut(site, worker, process)
        ended(operator, process)
        seen(operator, "kubelet.upgrade")
        unharmed(client, watch)

    assert_upgraded(site, worker)


def test_the_network_of_a_worker_is_cut_while_it_is_drained(site, worker, operator):
    """Pods that nobody can reach fail whoever asks them, until the cluster knows: that is the network's doing."""
    with watched(site) as (client, _):
        process = operator.start(*APPLY, "--nodes", worker)
        until_reported(operator, process, "node.drain")
        cut(site, worker, process)
        ended(operator, process)
        seen(operator, "node.drain")
        application.settle(site.access)
        after = time.time()
        until("answers again", lambda: client.so_far().after(after).asked > 20)
        assert client.stop().after(after).failures == ()

    assert_upgraded(site, worker)


def test_somebody_uncordons_a_worker_during_its_drain(site, worker, operator):
    process = operator.start(*APPLY, "--nodes", worker)
    until_reported(operator, process, "node.drain")
    site.real.kubectl("uncordon", worker)
    said = ended(operator, process, code=20)
    left = site.host(worker)

    progress.say(said[-900:])
    assert "cordon" in said
    assert (left["kubelet"], left["held"]) == ([f"v{OLD}"], as_wanted()["held"])
    with watched(site) as (client, watch):
        operator(*RESUME, timeout_s=RETRY_TIMEOUT_S)
        unharmed(client, watch)
        assert [each.node for each in watch.stop().cordons] == [worker]
    assert_upgraded(site, worker)


def test_somebody_uncordons_a_worker_between_its_drain_and_its_kubelet(site, worker, operator):
    process = operator.start(*APPLY, "--nodes", worker)
    until_reported(operator, process, "node.drain")
    process.send_signal(signal.SIGTERM)
    said = ended(operator, process, code=130)
    assert site.kubelets()[worker] == (f"v{OLD}", True)

    site.real.kubectl("uncordon", worker)
    with watched(site) as (client, watch):
        done = operator(*RESUME, timeout_s=RETRY_TIMEOUT_S)
        unharmed(client, watch)
        cordons = watch.stop().cordons

    again = [each["action"] for each in events_in(done.stderr) if each["event"] == "step.finished"]
    progress.say(f"{said[-400:]}\nagain: {again}")
    assert again.index("node.cordon") < again.index("kubelet.upgrade")
    assert [each.node for each in cordons] == [worker]
    assert_upgraded(site, worker)


def test_second_operator_is_refused_with_the_lock_holder(site, workers, operator, tmp_path):
    first, second = workers
    process = operator.start(*APPLY, "--nodes", first, "--owner", "the-first")
    until_reported(operator, process, "node.drain")
    refused = site.operator(tmp_path / "second")(*APPLY, "--nodes", second, "--owner", "the-second", code=21).stderr
    ended(operator, process)

    progress.say(refused[-600:])
    assert "the-first" in refused
    untouched(site, second)
    assert_upgraded(site, first)


def test_version_missing_on_one_node_stops_before_any_change(site, workers, operator, tmp_path):
    lacking, other = workers
    with stale_mirror(tmp_path) as address:
        site.access.ssh(lacking, f"sed -i 's#http://[^/]*/#http://{address}/#' {LIST}")
        try:
            refused = operator(*APPLY, "--nodes", ",".join(workers), code=20).stderr
            before = site.host(lacking)
        finally:
            site.access.ssh(lacking, f"cp -a /root/before.list {LIST}")

    progress.say(refused[-900:])
    assert "PackageVersion" in refused
    assert f"{lacking} (" in " ".join(refused.split())
    assert not operator.runs.exists()
    assert before == as_wanted(OLD, moved=False)
    untouched(site, other)


def test_a_lock_of_dpkg_is_found_before_anything_is_changed(site, worker, operator):
    holder = site.access.ssh(worker, HOLDER)
    try:
        refused = operator("upgrade", "plan", "--to", "1.34", "--ssh", "--nodes", worker, code=20).stdout
    finally:
        site.access.ssh(worker, "touch /run/let-go")

    progress.say(refused[-600:])
    assert all(word in refused for word in (f"PackageLock ({worker})", holder.strip(), FRONTEND))
    untouched(site, worker)


def test_apt_waits_for_a_lock_that_somebody_takes_later(site, worker, operator):
    process = operator.start(*APPLY, "--nodes", worker, *hook(site, worker, HOLDER))
    until_reported(operator, process, "packages.install")
    waits = "cat /var/lib/orchestrator/*/*packages.install/std* 2> /dev/null || true"
    until("apt to wait", lambda: "lock" in site.access.ssh(worker, waits))
    said = site.access.ssh(worker, waits)
    site.access.ssh(worker, "touch /run/let-go")
    ended(operator, process)

    progress.say(said[-400:])
    seen(operator, "packages.install")
    assert_upgraded(site, worker)


def test_a_full_disk_is_found_before_anything_is_changed(site, worker, operator):
    site.access.ssh(worker, FILL)
    try:
        refused = operator(*APPLY, "--nodes", worker, code=20).stderr
    finally:
        site.access.ssh(worker, f"umount {ARCHIVES}")

    progress.say(refused[-600:])
    assert all(word in refused for word in (f"DiskSpace ({worker})", ARCHIVES))
    untouched(site, worker)


def test_full_disk_stops_the_run_until_space_is_freed(site, worker, operator):
    with watched(site) as (client, watch):
        stopped = operator(
            *APPLY, "--nodes", worker, *hook(site, worker, FILL), code=11, timeout_s=RETRY_TIMEOUT_S
        ).stderr
        left, cordoned = site.host(worker), site.kubelets()[worker]
        site.access.ssh(worker, f"umount {ARCHIVES}")
        operator(*RESUME, timeout_s=RETRY_TIMEOUT_S)
        unharmed(client, watch)

    progress.say(stopped[-900:])
    assert "free space" in stopped
    assert left["held"] == as_wanted()["held"]
    assert left["package"] == as_wanted(OLD)["package"]
    assert cordoned == (f"v{OLD}", False)
    assert_upgraded(site, worker)


# ---- back -----------------------------------------------------------------------------------------------------------


def test_control_plane_node_is_rolled_back(site, workers, new_plane, operator):
    """Pods are those of the old data again: the application may be away until they run, and serves from then on."""
    known, before = site.real.read("namespace", "kube-system")["metadata"]["uid"], site.running()["etcd"]
    with watched(site, by=workers[0]) as (client, _):
        said = roll_back(operator, new_plane)
        running, host = site.running(), site.host(new_plane)
        # kubeadm leaves a new etcd in place when what comes after it fails: then the next upgrade replaced none.
        aside = site.access.ssh(new_plane, "ls $(ls -td /etc/kubernetes/tmp/rollback-* | head -n 1)")
        application.settle(site.access)
        after = time.time()
        renew(site)
        answers = client.stop()
        assert answers.after(after).failures == (), str(answers)

    progress.say(f"{said}\nafterwards: {running}; {host}")
    assert {name: running[name] for name in COMPONENTS} == dict.fromkeys(COMPONENTS, f"v{OLD}")
    assert ("3.5.21" if "etcd.yaml" in aside else before) in running["etcd"]
    assert {part: host[part] for part in AT_A_VERSION} == {part: as_wanted(OLD)[part] for part in AT_A_VERSION}
    assert site.kubelets() == dict.fromkeys(site.nodes, (f"v{OLD}", False))
    assert site.real.read("namespace", "kube-system")["metadata"]["uid"] == known


def test_rolled_back_node_is_upgraded_again_despite_a_network_outage(site, rolled_back, operator):
    with watched(site, by=site.workers[0]) as (client, watch):
        process = operator.start(*APPLY, "--nodes", rolled_back)
        until_in_the_middle_of_kubeadm(operator, process)
        cut(site, rolled_back, process)
        ended(operator, process)
        seen(operator, "kubeadm.upgrade")
        unharmed(client, watch)

    there(site, rolled_back)
    assert {name: site.running()[name] for name in COMPONENTS} == dict.fromkeys(COMPONENTS, f"v{NEW}")

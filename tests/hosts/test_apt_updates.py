"""Packages of the operating system, updated by the machine's own apt and dpkg in directories of their own."""

import pytest

from orchestrator.cluster.protocols import JobStatus
from orchestrator.engine.plan import Done, Needed
from orchestrator.errors import BadUsage, CommandFailed
from orchestrator.maintenance.kubeadm.packages.hold_steps import HoldPackages
from orchestrator.maintenance.nodes.updates.facts import UPDATES, parse_updates, query_arguments, select
from orchestrator.maintenance.nodes.updates.package_steps import (
    STILL_INSTALLING,
    FetchUpdates,
    InstallUpdates,
    UpdateMachine,
)
from orchestrator.maintenance.preflight import refuse_unaccepted
from tests.fakes.apthost import AptHost, package, publish
from tests.fakes.refusals import refused_by
from tests.fakes.updating import Node, apply, chosen

pytestmark = pytest.mark.root

LIST = "/etc/apt/sources.list.d/lab.list"
#: Name -> the package's properties other than its version.
PACKAGES = {
    "plain": {"files": {"/etc/apt/plain.conf": "plain {version}\n"}},
    "lock": {"depends": "lock-data (= {version})"},
    "lock-data": {},
    "linux-image-lab": {"depends": "linux-image-{version}-lab"},
    "asks": {"scripts": {"postinst": "touch /run/reboot-required"}},
    "agent": {"scripts": {"postinst": "true || deb-systemd-invoke restart 'containerd.service'"}},
    "containerd": {},
    "kubelet": {},
}
NAMES = tuple(PACKAGES)


def filled(value, version):
    if isinstance(value, dict):
        return {key: filled(text, version) for key, text in value.items()}
    return value.replace("{version}", version)


def offer(directory, suite, *versions, names=NAMES):
    """A repository with a version of each package."""
    directory.mkdir(parents=True, exist_ok=True)
    index = ""
    for version in versions:
        for name in names:
            index += package(directory, name, version, **filled(PACKAGES[name], version))
            if name.startswith("linux-image"):
                index += package(directory, f"linux-image-{version}-lab", version)
    publish(directory, suite, index)
    return f"deb [trusted=yes] file:{directory} ./\n"


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """A host with version 1 of all packages, and repositories: 2 fixes holes in `lock`, 3 is there for all."""
    top = tmp_path_factory.mktemp("updates")
    host = AptHost(top / "host")
    host.write(LIST, offer(top / "one", "stable", "1"))
    host.do(f"apt-get update && apt-get install -y {' '.join(NAMES)}")
    host.write(
        LIST,
        offer(top / "two", "stable-security", "2", names=("lock", "lock-data")) + offer(top / "three", "stable", "3"),
    )
    return host


@pytest.fixture
def host(tmp_path, old):
    return AptHost(tmp_path / "host", like=old)


def updates(host, packages="all", exclude="", **more):
    done = host.run(UPDATES.script, *query_arguments(select(packages, exclude)), **more)
    assert done.returncode == 0, done.stderr
    found = parse_updates("n", done.stdout)
    refuse_unaccepted(found.findings, (), "the updates")
    return found


def changes(found):
    return {update.name: (update.old, update.new) for update in found.updates}


def test_all_updates_are_listed_with_their_effects_and_the_host_is_unchanged(host):
    before = host.do("cat /var/lib/dpkg/status; ls -l /var/lib/apt/lists")

    found = updates(host)

    three = dict.fromkeys(("plain", "lock", "lock-data", "linux-image-lab", "asks", "agent"), ("1", "3"))
    assert changes(found) == {**three, "linux-image-3-lab": ("", "3")}
    assert all(update.size > 0 and not update.security for update in found.updates)
    assert found.kept == ("containerd", "kubelet")
    assert set(found.packages_requiring_reboot) == {"linux-image-lab", "linux-image-3-lab", "asks"}
    assert found.disruptive_packages == ("agent",)
    assert found.system
    assert host.do("cat /var/lib/dpkg/status; ls -l /var/lib/apt/lists") == before


def test_security_takes_the_versions_of_the_security_archive_only(host):
    found = updates(host, "security")

    assert changes(found) == {"lock": ("1", "2"), "lock-data": ("1", "2")}
    assert all(update.security for update in found.updates)


def test_security_is_refused_without_a_security_archive(host, tmp_path):
    host.write(LIST, offer(tmp_path / "mirror", "company", "3"))

    with refused_by("UpdatesUnavailable", match="security") as refused:
        updates(host, "security")

    assert refused.with_flags == ("--packages all",)


@pytest.mark.parametrize(("runs", "restarts"), [("systemd-networkd", {"plain", "agent"}), ("ssh", {"agent"})])
def test_updates_that_restart_the_hosts_own_network_service_are_known(host, runs, restarts):
    """Debian's systemd does so: networkd then removes the routes of pods."""
    host.write("/var/lib/dpkg/info/plain.postinst", "_systemctl try-restart systemd-networkd.service || true\n")
    host.program("systemctl", f"echo '{runs}.service loaded active running Network Configuration'\n")

    found = updates(host)

    assert set(found.disruptive_packages) == restarts


def test_a_named_package_brings_its_dependencies_and_nothing_else(host):
    assert changes(updates(host, "lock")) == {"lock": ("1", "3"), "lock-data": ("1", "3")}


def test_the_container_runtime_and_kubernetes_are_updated_when_they_are_named(host):
    host.do("apt-mark hold kubelet")

    found = updates(host, "containerd,kube*")

    assert changes(found) == {"containerd": ("1", "3"), "kubelet": ("1", "3")}
    assert set(found.disruptive_packages) == {"containerd", "kubelet"}


def test_held_and_excluded_packages_stay(host):
    host.do("apt-mark hold plain")

    found = updates(host, exclude="linux-*,agent")

    assert set(changes(found)) == {"lock", "lock-data", "asks"}
    assert set(found.kept) == {"plain", "linux-image-lab", "agent", "containerd", "kubelet"}


def test_a_pin_of_the_host_counts(host):
    host.write("/etc/apt/preferences.d/plain", "Package: plain\nPin: version 1\nPin-Priority: 1001\n")

    assert "plain" not in changes(updates(host))


def test_an_unknown_name_is_refused_and_a_package_that_is_not_installed_is_skipped(host):
    host.do("dpkg --remove plain")

    assert updates(host, "plain").updates == ()
    with pytest.raises(BadUsage, match="contanerd, plan"):
        updates(host, "plan", "contanerd")


def test_what_needs_an_excluded_package_is_refused_when_it_is_named(host):
    with refused_by("UpdatesUnavailable", match="lock : Depends: lock-data"):
        updates(host, "lock", "lock-data")


def test_a_repository_that_is_unreachable_is_an_error_and_not_an_empty_list(host):
    host.write(LIST, "deb [trusted=yes] file:/nowhere ./\n")

    with pytest.raises(CommandFailed, match=r"package lists.*/nowhere"):
        updates(host)


def test_a_download_that_does_not_fit_is_refused_before(host):
    with refused_by("DiskSpace", match=r"\d+ kB.*/var/cache/apt.*\d+ kB"):
        updates(host, before="mount -t tmpfs -o size=4k tmpfs /var/cache/apt; mkdir -p /var/cache/apt/archives")


@pytest.mark.parametrize(
    "release",
    ['ID=alpine\nPRETTY_NAME="Alpine Linux v3.22"', "ID=suse\nID_LIKE='opensuse'\nPRETTY_NAME='Alpine Linux v3.22'"],
)
def test_another_system_is_refused_by_name(host, release):
    host.write("/etc/os-release", f"{release}\n")

    with refused_by("UpdatesUnavailable", match=r"Alpine Linux v3\.22"):
        updates(host)


def versions(host):
    lines = host.do("dpkg-query -W -f='${Package} ${Version} ${Status}\\n'").splitlines()
    return {name: (version, state) for name, version, state in (line.split(" ", 2) for line in lines)}


def test_what_was_shown_is_fetched_and_installed_and_the_hosts_own_choices_stay(host):
    host.do("apt-mark hold plain; apt-mark auto lock-data")
    host.write("/etc/apt/plain.conf", "changed by hand\n")
    node = Node(host)
    updates = chosen(node, "plain,lock,linux-image-lab,asks")

    fetched = apply(node, FetchUpdates(), updates)
    versions_then = versions(host)
    installed = apply(node, InstallUpdates(), updates)

    assert [type(decision) for decision in (*fetched[:2], *installed[:2])] == [Needed, Done, Needed, Done]
    assert versions_then["plain"] == ("1", "hold ok installed")
    now = versions(host)
    assert now["plain"] == ("3", "hold ok installed")
    assert now["linux-image-3-lab"] == ("3", "install ok installed")
    assert now["containerd"] == ("1", "install ok installed")
    assert host.read("/etc/apt/plain.conf") == "changed by hand\n"
    assert set(host.do("apt-mark showauto").split()) >= {"lock-data", "linux-image-3-lab"}
    assert "lock" not in host.do("apt-mark showauto").split()
    assert set(host.read("/run/reboot-required.pkgs").split()) == {"linux-image-lab", "linux-image-3-lab"}


def test_a_new_machine_gets_all_updates_though_nothing_was_fetched(host):
    before, after, _ = apply(Node(host), UpdateMachine(), packages=("all",), exclude=("agent",))

    assert (type(before), type(after)) == (Needed, Done)
    assert {name: version for name, (version, _) in versions(host).items() if name in ("plain", "lock", "agent")} == {
        "plain": "3",
        "lock": "3",
        "agent": "1",
    }


def test_the_updates_of_a_new_machine_that_lost_power_are_finished(cut):
    node, _ = cut
    with pytest.raises(CommandFailed):
        apply(node, UpdateMachine(), packages=("all",))

    _, after, _ = apply(node, UpdateMachine(), packages=("all",))

    assert isinstance(after, Done)
    assert versions(node.machine)["lock"] == ("4", "install ok installed")
    assert node.machine.do("dpkg --audit") == ""


def test_a_version_that_was_replaced_after_the_download_is_installed_from_its_file(host, tmp_path):
    node = Node(host)
    updates = chosen(node, "lock")
    apply(node, FetchUpdates(), updates)
    host.write(LIST, offer(tmp_path / "four", "stable", "4"))
    host.do("apt-get update")

    apply(node, InstallUpdates(), updates)

    assert versions(host)["lock"] == ("3", "install ok installed")


def test_output_of_a_failed_package_is_in_the_error(host, tmp_path):
    top = tmp_path / "four"
    top.mkdir()
    publish(top, "stable", package(top, "plain", "4", scripts={"postinst": "echo choose a disk for grub; exit 1"}))
    host.write(LIST, f"deb [trusted=yes] file:{top} ./\n")
    node = Node(host)
    updates = chosen(node, "plain")
    apply(node, FetchUpdates(), updates)

    with pytest.raises(CommandFailed, match="n: choose a disk for grub; dpkg: error processing package plain"):
        apply(node, InstallUpdates(), updates)


def test_a_version_that_was_replaced_before_the_download_is_reported(host, tmp_path):
    node = Node(host)
    updates = chosen(node, "plain")
    host.write(LIST, offer(tmp_path / "four", "stable", "4"))

    for action in (FetchUpdates(), InstallUpdates()):
        with pytest.raises(CommandFailed, match=r"repository.*plain=3") as failed:
            apply(node, action, updates)
        assert "undo" in failed.value.remedy


def test_a_package_that_somebody_updated_further_is_not_downgraded(host, tmp_path):
    node = Node(host)
    updates = chosen(node, "plain,asks")
    host.write(LIST, offer(tmp_path / "four", "stable", "3", "4"))
    host.do("apt-get update; apt-get install -y plain")

    _, after, _ = apply(node, InstallUpdates(), updates)

    assert isinstance(after, Done)
    assert (versions(host)["plain"][0], versions(host)["asks"][0]) == ("4", "3")


@pytest.mark.parametrize("installed", ["plain", "plain asks"])
def test_an_installation_that_still_runs_is_waited_for_and_completed(host, installed):
    node = Node(host)
    updates = chosen(node, "plain,asks")
    host.do(f"apt-get update; apt-get install -y {installed}")
    states = [JobStatus("running")]
    node.job_status = lambda *_: states.pop() if states else JobStatus("ended", 0)

    before, after, _ = apply(node, InstallUpdates(), updates)

    assert before == Needed(STILL_INSTALLING)
    assert isinstance(after, Done)
    assert len(node.jobs) == (installed == "plain")


def test_a_download_that_still_runs_is_waited_for_while_somebody_installs_a_part_of_it(host):
    node = Node(host)
    updates = chosen(node, "plain,asks")
    host.do("apt-get update; apt-get install -y plain")
    states = [JobStatus("running")]
    node.job_status = lambda *_: states.pop() if states else JobStatus("ended", 0)

    before, after, _ = apply(node, FetchUpdates(), updates)

    assert (before, after) == (Needed("to download: asks"), Done("downloaded"))
    assert node.jobs == {}


@pytest.fixture(
    params=[
        "postinst",
        *(pytest.param(script, marks=pytest.mark.lab_full) for script in ("preinst", "prerm", "postrm")),
    ]
)
def cut(request, host, tmp_path):
    """A node that loses power when `lock-data` is updated, in this script, and its updates, which are fetched."""
    top, script = tmp_path / "cut", {request.param: "[ -e /run/cut ] || { touch /run/cut; kill -9 0; }"}
    top.mkdir()
    host.write(LIST, f"deb [trusted=yes] file:{top} ./\n")
    if request.param in {"prerm", "postrm"}:  # those of the old version run
        publish(
            top, "stable", package(top, "lock-data", "2", scripts=script) + package(top, "lock", "2", "lock-data (= 2)")
        )
        host.do("touch /run/cut; apt-get update; apt-get install -y lock; rm /run/cut")
    index = package(top, "lock-data", "4", scripts=script) + package(top, "lock", "4", "lock-data (= 4)")
    publish(top, "stable", index + package(top, "plain", "4", "lock (= 4)"))
    node = Node(host)
    updates = chosen(node, "lock,plain")
    apply(node, FetchUpdates(), updates)
    return node, updates


def test_an_installation_that_lost_power_is_finished_by_its_run(cut):
    node, updates = cut
    node.machine.do("apt-mark hold lock")

    with pytest.raises(CommandFailed):
        apply(node, InstallUpdates(), updates)
    unfinished = node.machine.do("dpkg --audit")
    _, after, _ = apply(node, InstallUpdates(), updates, {"held": ["lock"], "auto": []})

    assert unfinished
    assert isinstance(after, Done)
    assert versions(node.machine)["lock"] == ("4", "hold ok installed")
    assert node.machine.do("dpkg --audit") == ""


def test_holds_are_put_back_where_an_installation_lost_power(cut):
    node, updates = cut
    node.machine.do("apt-mark hold lock")
    with pytest.raises(CommandFailed):
        apply(node, InstallUpdates(), updates)
    node.machine.do("apt-mark unhold lock")

    before, after, _ = apply(node, HoldPackages(), held=("lock",))

    assert (type(before), "lock" in before.why, type(after)) == (Needed, True, Done)
    assert node.machine.do("apt-mark showhold") == "lock\n"


def test_an_installation_that_lost_power_is_finished_by_a_new_run(cut):
    node, updates = cut
    with pytest.raises(CommandFailed):
        apply(node, InstallUpdates(), updates)

    _, after, _ = apply(node, InstallUpdates(), chosen(node, "all"))

    assert isinstance(after, Done)
    now = versions(node.machine)
    assert {now[name] for name in ("lock", "lock-data", "plain")} == {("4", "install ok installed")}
    assert node.machine.do("dpkg --audit") == ""


#: Another process has a lock until somebody sleeps.
LOCKED = """
mkdir -p /run/bin; mkfifo /run/ready
cat > /run/bin/sleep << 'end'
#!/usr/bin/env python3
import fcntl, os, signal, sys
print(*sys.argv[1:], file=open("/run/slept", "a"))
os.kill(int(open("/run/holder").read()), signal.SIGTERM)
fcntl.lockf(open("{lock}", "w"), fcntl.LOCK_EX)  # once the other process has ended
end
chmod 755 /run/bin/sleep
PATH=/run/bin:$PATH; export PATH
python3 -c '
import fcntl, os, signal, sys
file = open(sys.argv[1], "w")
fcntl.lockf(file, fcntl.LOCK_EX)
signal.alarm(60)
open("/run/holder", "w").write(str(os.getpid()))
print(file=open("/run/ready", "w"))
signal.pause()
' {lock} > /dev/null 2>&1 &
read -r _ < /run/ready
"""


@pytest.mark.parametrize(
    ("action", "lock"),
    [
        (FetchUpdates(), "/var/lib/apt/lists/lock"),
        (InstallUpdates(), "/var/cache/apt/archives/lock"),
        (InstallUpdates(), "/var/lib/dpkg/lock-frontend"),
    ],
)
def test_a_lock_of_another_process_is_waited_for(host, action, lock):
    host.do("apt-get update")
    status = host.read("/var/lib/dpkg/status")
    host.write("/var/lib/dpkg/status", status.replace("install ok installed", "install ok half-configured", 1))
    node = Node(host, before=LOCKED.replace("{lock}", lock))
    updates = chosen(node, "plain")

    _, after, _ = apply(node, action, updates)

    assert isinstance(after, Done)
    assert host.read("/run/slept") == "5\n"


def test_an_unpacked_package_that_no_repository_offers_any_more_is_finished(host):
    status = host.read("/var/lib/dpkg/status")
    host.write("/var/lib/dpkg/status", status.replace("install ok installed", "install ok half-configured", 1))
    host.write(LIST, "")
    node = Node(host)
    updates = chosen(node, "all")

    _, fetched, _ = apply(node, FetchUpdates(), updates)
    _, installed, _ = apply(node, InstallUpdates(), updates)

    assert len(updates) == 1
    assert (type(fetched), type(installed)) == (Done, Done)
    assert host.do("dpkg --audit") == ""


def test_a_host_without_a_directory_for_downloads_gets_one(host):
    host.do("rm -r /var/cache/apt/archives")
    node = Node(host)
    updates = chosen(node, "plain")

    _, fetched, _ = apply(node, FetchUpdates(), updates)

    assert isinstance(fetched, Done)
    assert host.do("ls /var/cache/apt/archives/plain_3_all.deb")

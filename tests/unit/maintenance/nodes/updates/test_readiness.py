"""The pre-reboot checks, on output from real hosts."""

import pytest

from orchestrator.kube.model import CordonRecord, FieldManager, Workload
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.nodes.updates.readiness import (
    automatic_updates,
    cluster_findings,
    host_findings,
)
from orchestrator.maintenance.preflight import Severity
from tests.fakes.situations import node

UNIT = " Id={}.service\n RequiredBy=\n WantedBy={}\n TriggeredBy=\n UnitFileState={}\n \n"
KUBELET = "@@kubelet\n /usr/bin/kubelet\n --config=/var/lib/kubelet/config.yaml\n"
SWAP = "@@swap\n /swap.img in /etc/fstab\n /dev/vda2\n"
RENAMED = "@@hostname\n Other\n"
AUDIT = """@@unfinished
 The following packages are only half configured, probably due to problems
 configuring them the first time.  The configuration should be retried using
 dpkg --configure <package> or the configure menu option in dselect:
  linux-image-6.1 Linux 6.1 for 64-bit PCs
"""
LOCKED = """@@lock /var/lib/dpkg/lock-frontend 812
 /usr/bin/unattended-upgrade
@@lock /var/lib/dpkg/lock 812
 /usr/bin/unattended-upgrade
@@inhibitors
 a(ssssuu) 1 "shutdown" "APT" "APT is installing or removing packages" "block" 0 812
"""
DNF_TIMER = "systemctl stop 'dnf-automatic*.timer'"
INHIBITED = """@@inhibitors
 a(ssssuu) 2 "shutdown" "kubelet" "needs time" "delay" 0 7 "shutdown:sleep" "backup" "copies the data" "block" 0 636
"""


def found(answer, *, reboots=True, **facts):
    return list(host_findings(node("w1", **facts), answer, reboots=reboots))


@pytest.mark.parametrize(
    ("answer", "check", "severity", "text", "remedy"),
    [
        (UNIT.format("kubelet", "", "disabled"), "NotEnabled", "error", "kubelet", "systemctl enable kubelet"),
        (UNIT.format("containerd", "", "disabled"), "NotEnabled", "error", "is disabled", "enable containerd"),
        (
            UNIT.format("kubelet", "", "static"),
            "NotEnabled",
            "error",
            "is static",
            "add-wants multi-user.target kubelet",
        ),
        (UNIT.format("kubelet", "x.target", "masked"), "NotEnabled", "error", "is masked", "systemctl unmask kubelet"),
        (UNIT.format("crio", "", "disabled"), "NotEnabled", "warning", "crio", "systemctl enable crio"),
        (KUBELET + SWAP, "SwapReturns", "error", "/swap.img in /etc/fstab, /dev/vda2", "systemctl mask swap.target"),
        (KUBELET + RENAMED, "Hostname", "error", "other", "hostnamectl set-hostname w1"),
        ("@@mounts\n /var/lib/etcd\n", "MountedByHand", "error", "/var/lib/etcd", "/etc/fstab"),
        (
            "@@absent\n UUID=a /srv\n",
            "FstabDevice",
            "error",
            "UUID=a",
            r"'\|^UUID=a[[:space:]]|s/^/#/' /etc/fstab",
        ),
        ("@@temporary\n x is 1, and would be 0\tkeep x\n", "UntilBoot", "warning", "x is 1", "keep x"),
        ("@@broken\n sshd would not start again: no\tsshd -t\n", "WouldNotStart", "error", "again: no", "sshd -t"),
        ("@@reboots\n x reboots the host\tstop x\n", "RebootDaemon", "warning", "x reboots", "stop x"),
        ("@@planned\n reboot at 02:00\n", "ShutdownPlanned", "warning", "reboot at 02:00", "shutdown -c"),
        ("@@planned\n poweroff at 02:00\n", "ShutdownPlanned", "error", "poweroff", "shutdown -c"),
        (AUDIT, "UnfinishedPackages", "error", "linux-image-6.1", "dpkg --configure -a"),
        ("@@doubled\n glibc\n curl\n", "UnfinishedPackages", "error", "glibc, curl", "dnf remove --duplicates"),
        (LOCKED, "PackageLock", "error", "/usr/bin/unattended-upgrade", "apt-daily-upgrade.timer"),
        (
            "@@jobs\n dnf-automatic.service loaded\n",
            "PackageLock",
            "error",
            "dnf-automatic.service",
            DNF_TIMER,
        ),
        ("@@lock /var/lib/rpm/.rpm.lock 7\n dnf upgrade\n", "PackageLock", "error", "dnf upgrade", DNF_TIMER),
        (INHIBITED, "ShutdownBlocked", "error", "backup", "kill 636"),
    ],
)
def test_each_problem_is_reported_once_with_a_hint(answer, check, severity, text, remedy):
    [one] = found(f"@@services\n{answer}")

    assert (one.check, one.severity.value, one.where) == (check, severity, "w1")
    assert text in one.text
    assert remedy in one.remedy
    assert severity != "error" or parse_accept("reboot", [check]) == (check,)


@pytest.mark.parametrize(
    "answer",
    [
        "",
        UNIT.format("kubelet", "multi-user.target", "enabled"),
        UNIT.format("kubelet", "multi-user.target", "masked-runtime"),
        UNIT.format("serial-getty@ttyS0", "getty.target", "enabled-runtime"),
        UNIT.format("wpa_supplicant", "", "disabled\n BusName=fi.w1.wpa_supplicant1"),
        UNIT.format("rpc-statd", "", "static"),
        UNIT.format("orchestrator-r-1", "", "transient"),
        KUBELET + "@@settings\n failSwapOn: false\n" + SWAP,
        KUBELET + " --fail-swap-on=false\n" + SWAP,
        KUBELET + " --hostname-override=w1\n" + RENAMED,
        KUBELET + "@@hostname\n localhost.localdomain\n",
        KUBELET + "@@hostname\n W1\n",
        SWAP + RENAMED,  # no kubelet runs
    ],
)
def test_a_host_that_comes_back_as_it_is_has_no_findings(answer):
    assert found(f"@@services\n{answer}") == []


def test_boot_problems_are_only_warnings_without_a_reboot():
    findings = found(KUBELET + SWAP + RENAMED + INHIBITED, reboots=False)

    assert [(finding.check, finding.severity) for finding in findings] == [
        ("SwapReturns", Severity.WARNING),
        ("Hostname", Severity.WARNING),
    ]


def daemon(name, kind="DaemonSet", **facts):
    return Workload(kind, "kube-system", name, "u", None, 3, 3, **facts)


@pytest.mark.parametrize(
    ("workload", "check", "text"),
    [
        (daemon("kured"), "RebootDaemon", "annotate daemonset kured -n kube-system 'weave.works/kured-node-lock={"),
        (
            daemon("system-upgrade-controller", "Deployment"),
            "RebootDaemon",
            "scale deployment system-upgrade-controller",
        ),
        (
            daemon("kured", kured_lock='{"nodeID":"w2","TTL":0}'),
            "RebootDaemonAtWork",
            "kubectl get daemonset kured -n kube-system",
        ),
    ],
)
def test_reboot_daemon_is_reported_with_a_command(workload, check, text):
    [one] = cluster_findings([node("w1"), node("w2")], [daemon("kube-proxy"), workload], 0.0)

    assert one.check == check
    assert text in one.remedy


def test_flatcars_operator_is_reported_and_its_agent_is_not():
    agent, operator = daemon("flatcar-linux-update-agent"), daemon("flatcar-linux-update-operator", "Deployment")

    [one] = cluster_findings([node("w1")], [agent, operator], 0.0)

    assert "kubectl scale deployment flatcar-linux-update-operator" in one.remedy


def test_paused_reboot_daemon_is_not_reported():
    held = daemon("kured", kured_lock='{"nodeID":"manual"}')

    assert list(cluster_findings([node("w1")], [held], 0.0)) == []


def test_a_node_that_another_tool_cordoned_recently_is_reported():
    kured, ours = FieldManager("kured", 1000.0), CordonRecord("ann", "", "run-1", 1000.0)
    nodes = [
        node("w1", unschedulable=True, cordoned_by=kured),
        node("w2", unschedulable=True, cordoned_by=kured, cordon=ours),
        node("w3", unschedulable=True),
        node("w4", cordoned_by=kured),
    ]

    [finding] = cluster_findings(nodes, [], 1040.0)

    assert (finding.check, finding.where) == ("JustCordoned", "w1")
    assert "kured" in finding.text
    assert list(cluster_findings(nodes, [], 9000.0)) == []


def test_hosts_that_update_themselves_get_one_warning():
    active = "@@update-timers\n apt-daily-upgrade.timer\n"

    [finding] = automatic_updates({"a": active, "b": active, "c": "@@update-timers\n"})

    assert "on a, b," in finding.text
    assert finding.remedy.endswith("disable --now apt-daily-upgrade.timer")
    assert not list(automatic_updates({"c": ""}))


def test_reboot_daemon_that_is_scaled_to_zero_is_not_reported():
    stopped = Workload("Deployment", "kube-system", "system-upgrade-controller", "uid", None, wanted=0, ready=0)

    assert list(cluster_findings([node("w1")], [stopped], 0.0)) == []

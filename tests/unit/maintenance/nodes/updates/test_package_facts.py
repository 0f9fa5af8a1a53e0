"""What a host has to update, from its answers."""

import re

import pytest

from orchestrator.errors import BadUsage, CommandFailed, FactUnreadable
from orchestrator.maintenance.nodes.updates.facts import (
    HostUpdates,
    Update,
    UpdateFacts,
    UpdateSelection,
    no_longer_offered,
    parse_installed_updates,
    parse_updates,
    query_arguments,
    select,
    summarize_failure,
)
from orchestrator.maintenance.preflight import Severity

DISK = """@@free
 Filesystem 1024-blocks Used Available Capacity Mounted on
 /dev/vdb 100000 90000 10000 90% /var
 /dev/vda 100000 10000 90000 10% /
 /dev/vdc 100000 10000 90000 10% /boot
@@kernel
 80000
"""
ONE_DISK = DISK.replace("/dev/vdb 100000 90000 10000 90% /var", "/dev/vda 100000 10000 90000 10% /")
#: What apt 2.6 prints on Debian 12, with some packages left out.
APT = """@@system apt
 Debian GNU/Linux 12 (bookworm)
@@absent

@@simulated 0
 Reading package lists...
 The following packages have been kept back:
   containerd
   kubelet runc
 The following packages will be upgraded:
   curl libssl3
 Inst curl [7.88.1-10+deb12u12] (7.88.1-10+deb12u14 Debian:12.15/oldstable [amd64]) []
 Inst libssl3:i386 [3.0.19-1] (3.0.22-1 Debian:12.15/oldstable, Debian-Security:12/oldstable-security [i386])
 Inst tzdata [2025a] (2025b Ubuntu:24.04/noble-security [all])
 Inst linux-image-6.1.0-38-amd64 (6.1.147-1 Debian-Security:12/oldstable-security [amd64])
 Inst local [1] (2 localhost [all])
 Conf curl (7.88.1-10+deb12u14 Debian:12.15/oldstable [amd64])
 Conf agent (1.2 Lab:stable [all])
@@download
 After this operation, 91,000 kB of additional disk space will be used.
 'http://deb.debian.org/curl_7.88.1-10%2bdeb12u14_amd64.deb' curl_7.88.1-10+deb12u14_amd64.deb 315544 SHA256:00
 'http://security.debian.org/libssl3_3.0.22-1_i386.deb' libssl3_3.0.22-1_i386.deb 2039888 MD5Sum:00
@@reboots
 dbus
@@restarts
 agent
@@current
"""
DNF = """@@system dnf
 Rocky Linux 9.6 (Blue Onyx)
@@simulated
 Last metadata expiration check: 0:00:01 ago.
 {}
@@installed
 curl 7.76.1-31.el9
@@security
 RLSA-2026:1 Important/Sec. curl-7.76.1-34.el9.x86_64
@@newer
 curl
 runc
@@unknown
 neither unattended-upgrades nor needs-restarting is installed
"""


def test_the_updates_of_apt_are_parsed_with_their_archives_and_sizes():
    found = parse_updates("n", APT + DISK)

    assert found == HostUpdates(
        "Debian GNU/Linux 12 (bookworm)",
        (
            Update("curl", "7.88.1-10+deb12u12", "7.88.1-10+deb12u14", 315544, security=False),
            Update("libssl3:i386", "3.0.19-1", "3.0.22-1", 2039888, security=True),
            Update("tzdata", "2025a", "2025b", 0, security=True),
            Update("linux-image-6.1.0-38-amd64", "", "6.1.147-1", 0, security=True),
            Update("local", "1", "2", 0, security=False),
            Update("agent", "1.2", "1.2", 0, security=False),
        ),
        kept=("containerd", "kubelet", "runc"),
        reboot_pending=False,
        packages_requiring_reboot=("linux-image-6.1.0-38-amd64",),
        disruptive_packages=("agent",),
    )


def test_dnf_5_download_total_is_split_between_packages():
    table = (
        "Package    Arch   Version Repository      Size\n Upgrading:\n"
        "  curl      noarch 0:2-1   lab          3.0 MiB\n    replacing curl noarch 0:1-1   lab          3.0 MiB\n"
        " Installing dependencies:\n  new       noarch 1:2-1   lab          1.0 MiB\n"
        " Total size of inbound packages is 2 MiB. Need to download 400 KiB."
    )

    found = parse_updates("n", DNF.format(table) + DISK).updates

    assert [(u.name, u.new, round(u.size / 1024)) for u in found] == [("curl", "2-1", 300), ("new", "1:2-1", 100)]


def test_the_updates_of_dnf_are_read_from_its_table_even_if_a_name_has_its_own_line():
    table = """Upgrading:
  curl    x86_64   7.76.1-34.el9   baseos   293 k
  a-package-whose-name-is-longer-than-its-column
          noarch   1:2-1           extras   1.5 M
 Installing dependencies:
  tiny    noarch   1-1             baseos   303

 Transaction Summary"""

    found = parse_updates("n", DNF.format(table) + DISK)

    assert found.updates == (
        Update("curl", "7.76.1-31.el9", "7.76.1-34.el9", 293_000, security=True),
        Update("a-package-whose-name-is-longer-than-its-column", "", "1:2-1", 1_500_000, security=False),
        Update("tiny", "", "1-1", 303, security=False),
    )
    assert (found.kept, found.reboot_pending) == (("runc",), None)


@pytest.mark.parametrize(
    ("answer", "check", "told"),
    [
        ("@@system\n Flatcar Container Linux\n", "UpdatesUnavailable", "Flatcar Container Linux"),
        ("@@system apt\n Debian\n@@simulated 100\n E: why\n", "UpdatesUnavailable", "apt.*E: why$"),
        (DNF.format("Error: \n  Problem: why"), "UpdatesUnavailable", "dnf.*Problem: why$"),
        (APT + DISK.replace(" 10000 90%", " 1000 90%"), "DiskSpace", "2 MB.*/var,.*1 MB"),
        ("@@system apt\n Debian\n@@unmarked\n", "UpdatesUnavailable", "security"),
        (APT + DISK.replace(" 80000\n", " 91000\n"), "DiskSpace", "93 MB.*/boot,.*92 MB"),
        (APT + ONE_DISK, "DiskSpace", "93 MB.*/,.*92 MB"),
    ],
)
def test_what_a_host_cannot_install_is_forbidden(answer, check, told):
    [finding] = parse_updates("n", answer).findings

    assert (finding.check, finding.severity, finding.where) == (check, Severity.FORBIDDEN, "n")
    assert re.search(told, finding.text)
    assert finding.remedy


@pytest.mark.parametrize(
    ("answer", "kind", "told"),
    [
        ("", FactUnreadable, "operating system"),
        ("@@system apt\n Debian\n@@failed\n E: a\n W: b\n", CommandFailed, "E: a W: b$"),
        ("@@system dnf\n Rocky\n@@failed\n", CommandFailed, "package lists"),
        ("@@system apt\n Debian\n@@absent\n opnssl\n", BadUsage, "opnssl"),
        (DNF.format("No match for argument: crul"), BadUsage, "crul"),
    ],
)
def test_updates_that_cannot_be_read_are_an_error(answer, kind, told):
    with pytest.raises(kind, match=told) as failed:
        parse_updates("n", answer)
    assert failed.value.remedy


def test_ubuntus_phased_updates_are_kept_back():
    said = (
        " The following packages have been kept back:\n   runc\n"
        " The following upgrades have been deferred due to phasing:\n   netplan.io tzdata\n"
    )

    assert parse_updates("n", f"@@system apt\n Ubuntu\n@@simulated 0\n{said}{DISK}").kept == (
        *("runc", "netplan.io", "tzdata"),
    )


def test_updates_that_may_interrupt_the_pod_network_wait_for_the_drain():
    inst = " Inst iptables [1] (2 Debian:12.15/stable [amd64])\n Inst curl [1] (2 Debian:12.15/stable [amd64])\n"

    assert parse_updates("n", f"@@system apt\n Debian\n@@simulated 0\n{inst}{DISK}").disruptive_packages == (
        "iptables",
    )


def test_named_package_that_is_not_installed_is_skipped():
    said = "Package tiny available, but not installed.\n No match for argument: tiny\n "

    assert parse_updates("n", DNF.format(f"{said}Error: No packages marked for upgrade.") + DISK).updates == ()
    assert parse_updates("n", "@@system apt\n Debian\n@@simulated 0\n" + DISK).kept == ()


@pytest.mark.parametrize(
    ("selection", "first", "others"),
    [
        (UpdateSelection(), "all", ()),
        (UpdateSelection(("security",)), "security", ()),
        (UpdateSelection(("curl", "linux-*")), "names", ("curl", "linux-*")),
    ],
)
def test_a_selection_is_passed_as_arguments(selection, first, others):
    how, exclude, stays, *names = query_arguments(selection)

    assert (how, exclude, tuple(names)) == (first, "", others)
    assert {"kubelet", "containerd.io", "docker-ce", "cri-o", "runc"} <= set(stays.split())


def test_what_is_half_installed_or_older_is_missing():
    answer = """@@auto
 lib
 other
@@packages
 lib\t2\thold ok installed
 half\t2\tinstall ok half-configured
 old\t1\tinstall ok installed
@@reached
 lib
 half
@@services
 ssh.service
"""
    updates = ("lib=2", "half=2", "old=2", "new=2")

    assert parse_installed_updates(answer, updates) == UpdateFacts(
        missing=["half", "old", "new"],
        held=["lib"],
        auto=["lib", "new"],
        outdated_services=["ssh.service"],
        versions=["lib=2", "half=2", "old=1"],
    )
    assert parse_installed_updates(answer.replace("@@auto", "@@x"), updates).auto == []


def test_replaced_versions_are_distinguished_from_new_dependencies():
    apt = "Reading...\nE: Version '1:2' for 'curl' was not found\n"
    dnf = "Package new available, but not installed.\nNo match for argument: new-1-1\nNo match for argument: curl-2-1\n"

    assert no_longer_offered(apt) == ["curl=1:2"]
    assert no_longer_offered(dnf) == ["curl-2-1"]


GRUB = """Setting up curl (8) ...
Setting up grub-pc (2.06-3) ...
You must correct your GRUB install devices
dpkg: error processing package grub-pc (--configure):
 exit status 1
"""


@pytest.mark.parametrize(
    ("output", "why"),
    [
        ("a\nE: one\nb\nError: two\n", "E: one; Error: two"),
        ("a\n last \n\n", "last"),
        (GRUB, "You must correct your GRUB install devices; dpkg: error processing package grub-pc (--configure):"),
    ],
)
def test_failure_is_summarized_in_one_line(output, why):
    assert summarize_failure(output) == why


def test_failure_without_output_still_has_a_message():
    assert summarize_failure("")


def test_spaces_and_duplicates_in_names_are_ignored():
    assert select("openssl, curl,openssl", "linux-*") == UpdateSelection(("openssl", "curl"), ("linux-*",))
    assert select("security") == UpdateSelection(("security",))


@pytest.mark.parametrize(
    ("packages", "exclude", "told"),
    [
        (" ,", "", "--packages"),
        ("all,curl", "", "all,curl"),
        ("curl;reboot", "", '--packages "curl;reboot"'),
        ("-o=x", "", "-o=x"),
        ("all", "curl=1", '--exclude "curl=1"'),
    ],
)
def test_invalid_package_list_is_refused(packages, exclude, told):
    with pytest.raises(BadUsage, match=told):
        select(packages, exclude)


@pytest.mark.parametrize("package", ["kernel-uek", "kernel-uek-core", "kernel-64k-core", "kernel-ml", "kernel-lt"])
def test_kernel_variants_need_space_in_boot(package):
    answer = APT.replace("linux-image-6.1.0-38-amd64", package) + DISK.replace(" 80000\n", " 91000\n")

    [finding] = parse_updates("n", answer).findings

    assert "/boot" in finding.text

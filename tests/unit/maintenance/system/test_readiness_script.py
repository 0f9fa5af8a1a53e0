"""What the script of `READINESS` finds on a host, with fake commands."""

import os
import subprocess

import pytest

from orchestrator.cluster.facts.sections import sections
from tests.fakes import scripts

FRAME, AUDIT = map(scripts.whole, ("cluster/facts/frame.sh", "maintenance/packages/apt/audit.sh"))
SCRIPT = scripts.alone("maintenance/system/readiness.sh")
#: A host with these programs. `$dir` is the directory of the query, `$host` has files of the host.
HOST = """
dir=$host family=${family:-apt} kubelet_config=$host/config.yaml
systemctl() { return 1; }
node_units() { echo "kubelet kubelet active ${kubelet:-0} $host/kubelet"; }
process_of() { :; }
argument() { :; }
find_rancher() { rancher='' rancher_data=''; return 1; }
rpm() { :; }
busctl() { return 1; }
findmnt() { case $* in *OPTIONS*) cat "$host/fstab" ;; esac; }
findfs() { return 2; }
dpkg() { cat "$host/audit"; }
readlink() { case $* in *netplan*) echo "$host/generate" ;; *) echo "$host/kubelet" ;; esac; }
"""


def answer(host, variables=None, **files):
    """The sections of the answer of a host with these files. Those that begin with `#!` can be run."""
    for name, text in {"fstab": "", "audit": "", **files}.items():
        (host / name).write_text(text)
        (host / name).chmod(0o755 if text.startswith("#!") else 0o644)
    done = subprocess.run(
        ["sh", "-c", FRAME + AUDIT + HOST + SCRIPT],
        env={"PATH": os.environ["PATH"], "host": str(host), **(variables or {})},
        stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, check=False,
    )  # fmt: skip
    return sections(done.stdout)


def test_settings_that_netplan_rejects_are_reported(tmp_path):
    found = answer(tmp_path, generate="#!/bin/sh\necho 'a.yaml:3: unknown key' >&2; exit 1\n")

    assert "a.yaml:3: unknown key\t" in found.text("broken")
    assert found.text("broken").endswith(": netplan generate")


def test_the_generator_of_a_newer_netplan_is_left_to_systemd(tmp_path):
    found = answer(tmp_path, generate="#!/bin/sh\necho 'assertion failed' >&2; exit 134\n", configure="#!/bin/sh\n")

    assert "the network" not in found.text("broken")


@pytest.mark.parametrize(
    "entry",
    ["UUID=gone none swap sw", "/dev/gone swap swap defaults", "/dev/gone / ext4 defaults"],
)
def test_a_host_boots_without_its_swap_and_whatever_fstab_says_of_its_root(tmp_path, entry):
    source, target, _, options = entry.split()

    found = answer(tmp_path, fstab=f"{source} {target} {options}\n/dev/lost /srv defaults\n")

    assert found.text("absent") == "/dev/lost /srv"


def test_packages_that_work_as_they_are_do_not_count_as_unfinished(tmp_path):
    audit = (
        "The following packages are only half configured, probably due to problems\n"
        "configuring them the first time:\n curl                 transfers data\n\n"
        "The following packages are missing the md5sums control file in the\n"
        "database, they need to be reinstalled:\n libjson0:amd64       JSON manipulation library\n\n"
        "The following packages have an unknown foreign architecture, which will\n"
        "cause dependency issues on front-ends:\n libc6:i386           GNU C Library\n\n"
    )

    found = answer(tmp_path, audit=audit)

    assert "curl" in found.text("unfinished")
    assert "libjson0" not in found.text("unfinished")
    assert "libc6" not in found.text("unfinished")


@pytest.mark.parametrize(("family", "remedy"), [("apt", "apt-get install"), ("dnf", "dnf install")])
def test_hint_for_a_different_kubelet_uses_the_hosts_package_manager(tmp_path, family, remedy):
    with subprocess.Popen(["bash", "-c", "read -r _"], stdin=subprocess.PIPE) as running:
        variables = {"family": family, "kubelet": str(running.pid)}

        found = answer(tmp_path, variables, kubelet="#!/bin/sh\necho Kubernetes v1.31.0\n")

    assert "v1.31.0" in found.text("temporary")
    assert f"\t{remedy} " in found.text("temporary")

"""kubeadm on nodes with dnf: upgraded, taken back, extended and updated, while somebody uses an application."""

import os
import re
import signal

import pytest

from lab import progress, releasefiles
from lab.state import Shape
from lab.upgrades import application
from tests.lab.real import until
from tests.lab.upgrading import (
    COMPONENTS,
    NEW,
    OLD,
    RESUME,
    RETRY_TIMEOUT_S,
    machine,
    own_cluster,
    unharmed,
    until_in_the_middle_of_kubeadm,
    until_reported,
    watched,
)

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
FROM, TO = "1.36.3", "1.37.2"
#: This lab's kernel has the first version of control groups.
ACCEPTED = ("--accept", "SystemVerification")
APPLY = ("upgrade", "apply", "--to", TO, *ACCEPTED, "--yes", "--ssh", "--log-format", "json")
REPOSITORY = "/etc/yum.repos.d/kubernetes.repo"
LOOK = rf"""
rpm -q --qf '%{{NAME}} %{{VERSION}}\n' kubeadm kubectl kubelet
sed -n 's#^\(baseurl\|gpgkey\)=.*/v\([0-9.]*\)/rpm.*#\1 \2#p; /^exclude=/p' {REPOSITORY}
/proc/$(pidof -s kubelet)/exe --version
dnf -q check; rpm --verify kubeadm kubectl
find /var/cache/dnf -name 'kube*.rpm'
"""
#: All that `node add` could leave on a machine.
BARE = (
    "ls -d /etc/kubernetes /etc/containerd /var/lib/kubelet /var/lib/orchestrator /etc/yum.repos.d/* /usr/bin/kube* "
    "/usr/bin/.orchestrator /usr/lib/cni/* /etc/systemd/system/kubelet* /etc/sysctl.d/* 2> /dev/null; "
    "{ rpm -qa || dpkg-query -W; } 2> /dev/null | sort"
)


def look(site, node):
    return site.real.ssh(node, LOOK).splitlines()


def at(version):
    minor = version.rpartition(".")[0]
    return [
        *(f"{name} {version}" for name in ("kubeadm", "kubectl", "kubelet")),
        *(f"{key} {minor}" for key in ("baseurl", "gpgkey")),
        "exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni",
        f"Kubernetes v{version}",
    ]


def kill(process):
    os.kill(process.pid, signal.SIGKILL)
    process.wait()


def test_worker_is_upgraded_after_its_control_plane(tmp_path):
    with own_cluster("dnf-short", tmp_path, shape=Shape(1, 1), version=NEW, packages="dnf") as site:
        (worker,) = site.workers
        older = f"dnf install -q -y --disableexcludes=all kube{{adm,let,ctl}}-{OLD}"
        site.real.ssh(worker, f"sed -i s/v1.34/v1.33/ {REPOSITORY} && {older} && systemctl restart kubelet")
        until("the old kubelet", lambda: site.kubelets()[worker][0] == f"v{OLD}")

        site.command("upgrade", "apply", "--to", NEW, worker, "--yes", "--ssh", timeout_s=RETRY_TIMEOUT_S)

        assert look(site, worker) == at(NEW)
        assert site.kubelets()[worker] == (f"v{NEW}", False)


@pytest.fixture(scope="class")
def site(tmp_path_factory):
    with own_cluster("dnf", tmp_path_factory.mktemp("dnf"), version=FROM, offered=(FROM, TO), packages="dnf") as made:
        made.app = application.deploy(made.access)
        made.command.extra["ORCHESTRATOR_SSH"] = "true"
        yield made


class TestOneClusterThroughItsLife:
    """In this order."""

    def test_bare_machine_is_reverted_then_joins_and_is_removed(self, site):
        real, command = site.real, site.command
        with machine("dnf-new", real.cluster, command) as new:
            add, before = ("node", "add", new, "--role", "worker", *ACCEPTED), real.ssh(new, BARE)
            adding = command.start(*add)
            until("the join", lambda: "join the cluster\n" in command.stderr or adding.poll() is not None, 300)
            assert adding.poll() is None, command.stderr
            kill(adding)
            command("undo", "last", timeout_s=300)
            released = real.ssh(new, BARE)

            command(*add, timeout_s=RETRY_TIMEOUT_S)
            joined, ready = look(site, new), real.ready(new)
            runtime = real.ssh(new, "rpm -q --qf %{NAME} -f /usr/bin/containerd")
            command("node", "remove", new, "--yes", timeout_s=RETRY_TIMEOUT_S)

            assert released == before
            assert (joined, ready, runtime) == (at(FROM), "True", "containerd.io")
            assert real.attempt("get", "node", new).returncode
            assert real.ssh(new, "ls /etc/kubernetes/*.conf 2> /dev/null; true") == ""

    def test_a_control_plane_is_upgraded_and_rolled_back(self, site):
        with watched(site, by=site.workers[0]) as (client, _):
            site.command(*APPLY, site.plane, timeout_s=RETRY_TIMEOUT_S)
            upgraded = look(site, site.plane)
            # Data that go back take the run's own lease with them: it may have to resume.
            for words in (("upgrade", "rollback", site.plane, "--yes"), *[RESUME] * 3):
                code = site.command.start(*words).wait(RETRY_TIMEOUT_S)
                progress.say(f"exit code {code}: {site.command.stderr[-600:]}")
                if code not in (12, 21):
                    break
            assert code == 0
            assert client.stop().failures == ()

        assert (upgraded, look(site, site.plane)) == (at(TO), at(FROM))
        assert {site.running()[name] for name in COMPONENTS} == {f"v{FROM}"}

    def test_the_upgrade_is_killed_twice_and_nobody_notices(self, site):
        command = site.command
        with watched(site) as (client, watch):
            until_in_the_middle_of_kubeadm(command, process := command.start(*APPLY))
            kill(process)
            site.real.until_served(300)
            until_reported(
                command, process := command.start(*RESUME), "kubelet.upgrade", but=[site.plane], timeout_s=900
            )
            kill(process)
            command(*RESUME, timeout_s=RETRY_TIMEOUT_S)
            unharmed(client, watch)

        assert {node: look(site, node) for node in site.nodes} == {node: at(TO) for node in site.nodes}
        assert site.kubelets() == dict.fromkeys(site.nodes, (f"v{TO}", False))
        assert {site.running()[name] for name in COMPONENTS} == {f"v{TO}"}

    def test_updates_of_the_system_leave_kubernetes_and_the_runtime_alone(self, site):
        worker = site.workers[0]
        boot = site.real.node(worker)["status"]["nodeInfo"]["bootID"]
        with watched(site) as (client, watch):
            site.command("os-upgrade", worker, "--yes", timeout_s=RETRY_TIMEOUT_S)
            unharmed(client, watch)

        installed = site.real.ssh(worker, "rpm -q --qf '%{VERSION}-%{RELEASE} ' kernel lab-security containerd.io")
        assert installed.split() == ["1.0-1.el9", "1.1-1.el9", "1.1-1.el9", "1.6.20-3.1.el9"]
        assert site.real.node(worker)["status"]["nodeInfo"]["bootID"] != boot
        assert look(site, worker) == at(TO)


@pytest.mark.parametrize("packages", ["dnf", "none"])
def test_machine_gets_unpackaged_binaries_is_reverted_and_then_replaces_a_worker(tmp_path, packages):
    """A cluster with or without packages. In the second case, the spare machine has apt."""
    files = ("--files", str(releasefiles.directory([OLD, NEW])))
    with (
        own_cluster("files", tmp_path, shape=Shape(1, 1), packages=packages) as site,
        machine("files-new", site.real.cluster, site.command) as new,
    ):
        real, command, (old,) = site.real, site.command, site.workers
        before = real.ssh(new, BARE)
        adding = command.start("node", "add", new, "--role", "worker", "--label", "a=b", *files, *ACCEPTED)
        after_labels = re.compile(r"set labels\n.*step \d+/", re.DOTALL)
        until("the labels", lambda: after_labels.search(command.stderr) or adding.poll() is not None, 600)
        assert adding.poll() is None, command.stderr
        kill(adding)
        joined = site.kubelets()[new][0]
        command("undo", "last", timeout_s=300)
        released = real.ssh(new, BARE)

        replace = ("--strategy", "replace", "--machines", new, *(files if packages == "none" else ()))
        command("upgrade", "apply", "--to", NEW, *replace, *ACCEPTED, "--yes", timeout_s=2 * RETRY_TIMEOUT_S)

        assert (joined, released) == (f"v{OLD}", before)
        assert site.kubelets() == dict.fromkeys((site.plane, new), (f"v{NEW}", False))
        assert real.attempt("get", "node", old).returncode

"""Upgrades of nodes like kind's: unpackaged binaries, with all new files taken from a newer node image."""

from types import SimpleNamespace

import pytest

from lab import cluster, nodeimage, programs
from lab.state import Shape
from lab.upgrades import application
from tests.lab.real import until
from tests.lab.upgrading import (
    COMPONENTS,
    NEW,
    OLD,
    RESUME,
    RETRY_TIMEOUT_S,
    ended,
    own_cluster,
    unharmed,
    until_in_the_middle_of_kubeadm,
    until_reported,
    watched,
)

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
OLDER, NEWER = "1.36.3", "1.37.2"
PROGRAMS = ("kubeadm", "kubectl", "kubelet")
_LOOK = r"""
kubeadm version -o short
kubectl version --client | sed -n 's/^Client Version: //p'
kubelet --version | cut -d' ' -f2
/proc/$(pidof -s kubelet)/exe --version | cut -d' ' -f2
"""


def from_image(version):
    """The options that name a version and its node image."""
    return "--to", version, "--files", f"image:{cluster.daemon().load(nodeimage.plain(version))}"


def with_docker(site):
    """The command of somebody who uses kind: it reaches nodes and images through Docker."""
    if socket := cluster.daemon().socket:
        site.command.extra["DOCKER_HOST"] = f"unix://{socket}"
    return site.command


def versions(site, node):
    """The versions of the binaries on a node, and of the running kubelet."""
    return set(site.access.ssh(node, _LOOK).split())


def kept(site, node):
    """`VERSION/PROGRAM` for each copy kept next to the binaries."""
    return site.access.ssh(node, "cd /usr/bin/.orchestrator; ls -d */*").split()


def test_worker_gets_its_binaries_from_a_node_image_and_keeps_the_old_ones(tmp_path):
    with own_cluster("plain", tmp_path, shape=Shape(1, 1), version=NEW, offered=(), packages="none") as site:
        (worker,), run = site.workers, with_docker(site)
        site.access.ssh(worker, "systemctl stop kubelet")
        for name in PROGRAMS:
            old = programs.kubectl(OLD) if name == "kubectl" else programs.node(OLD) / name
            cluster.daemon().run("cp", str(old), f"{worker}:/usr/bin/{name}")
        site.access.ssh(worker, "systemctl start kubelet")
        old_and_ready = (f"v{OLD}", False), "True"
        until("an old worker", lambda: (site.kubelets()[worker], site.real.ready(worker)) == old_and_ready)

        run("upgrade", "apply", *from_image(NEW), "--nodes", worker, "--yes", timeout_s=RETRY_TIMEOUT_S)

        assert site.kubelets()[worker] == (f"v{NEW}", False)
        assert versions(site, worker) == {f"v{NEW}"}
        assert {f"v{OLD}/{name}" for name in PROGRAMS} <= set(kept(site, worker))


def snapshot(site):
    return SimpleNamespace(
        programs={node: versions(site, node) for node in site.nodes},
        kubelets=site.kubelets(),
        running={site.running()[name] for name in COMPONENTS},
    )


def killed(process):
    process.kill()
    return process.wait()


@pytest.fixture(scope="module")
def story(tmp_path_factory):
    """The control plane goes there and back. Then all nodes are upgraded under load, by a command that dies twice."""
    reported, home = SimpleNamespace(), tmp_path_factory.mktemp("plain")
    with own_cluster("plain-whole", home, version=OLDER, offered=(), packages="none") as site:
        reported.site, run, source = site, with_docker(site), from_image(NEWER)
        apply = ("upgrade", "apply", *source, "--accept", "SystemVerification", "--yes", "--log-format", "json")
        site.app = application.deploy(site.access)
        reported.without_files = run("upgrade", "apply", "--to", NEWER, "--yes", code=20).stderr

        run(*apply, "--nodes", site.plane, timeout_s=RETRY_TIMEOUT_S)
        reported.there = snapshot(site)
        run("upgrade", "rollback", site.plane, "--yes", timeout_s=RETRY_TIMEOUT_S)
        reported.back = snapshot(site)
        application.settle(site.access)

        with watched(site) as (reported.client, reported.watch):
            process = run.start(*apply)
            until_in_the_middle_of_kubeadm(run, process)
            reported.kills = [killed(process)]
            process = run.start(*RESUME)
            until_reported(run, process, "kubelet.upgrade", but=[site.plane], timeout_s=RETRY_TIMEOUT_S)
            reported.kills.append(killed(process))
            ended(run, run.start(*RESUME))
        reported.end = snapshot(site)
        reported.kept = {node: kept(site, node) for node in site.nodes}
        yield reported


def test_without_files_the_command_says_how_to_name_a_node_image(story):
    remedy = story.without_files.partition("hint: ")[2]

    assert "--files" in remedy
    assert "image:" in remedy


def test_rollback_needs_no_files(story):
    plane = story.site.plane

    assert story.there.running == story.there.programs[plane] == {f"v{NEWER}"}
    assert story.back.running == story.back.programs[plane] == {f"v{OLDER}"}
    assert story.back.kubelets == dict.fromkeys(story.site.nodes, (f"v{OLDER}", False))


def test_an_upgrade_that_is_killed_twice_ends_with_all_nodes_at_the_new_version(story):
    assert story.kills == [-9, -9]
    assert story.end.running == {f"v{NEWER}"}
    assert story.end.programs == {node: {f"v{NEWER}"} for node in story.site.nodes}
    assert story.end.kubelets == dict.fromkeys(story.site.nodes, (f"v{NEWER}", False))


def test_application_clients_see_no_failures(story):
    assert story.client.stop().asked > 100
    unharmed(story.client, story.watch)


def test_each_node_keeps_the_old_binaries(story):
    wanted = [f"v{version}/{name}" for version in (OLDER, NEWER) for name in PROGRAMS]

    assert story.kept == dict.fromkeys(story.site.nodes, wanted)

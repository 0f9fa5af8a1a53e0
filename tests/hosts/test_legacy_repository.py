"""The move from the legacy package repository to one like pkgs.k8s.io, with a real apt or dnf."""

import shutil
import time
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from threading import Thread
from types import SimpleNamespace

import pytest

from lab import debs, rpms
from lab.rpms import Rpm
from orchestrator.cluster.facts.kubeadm import parse_preflight
from orchestrator.cluster.facts.openpgp import parse_keys
from orchestrator.cluster.facts.packages import DEPENDENCIES, KUBERNETES_BINARIES
from orchestrator.commands.upgrade.legacy_repository import add_move_steps, find_moves
from orchestrator.commands.upgrade.offers import check_files_given, read_offers
from orchestrator.commands.upgrade.options import DEFAULT_REPOSITORY, UpgradeOptions, parse_repository
from orchestrator.engine.plan import Done, History, Needed, PlanBuilder
from orchestrator.errors import Refused
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.kubeadm.packages.sources import APT, SOURCES
from orchestrator.maintenance.kubeadm.packages.steps import (
    InstallPackages,
    MoveRepository,
    PrefetchPackages,
    SetPackageRepository,
    host_facts,
)
from tests.fakes import gnupg
from tests.fakes.apthost import AptHost, package, publish
from tests.fakes.dnfhost import DnfHost
from tests.fakes.steps import step
from tests.fakes.updating import Node, apply
from tests.fakes.world import FLAGS

pytestmark = pytest.mark.root

LIST, MAIN = "/etc/apt/sources.list.d/kubernetes.list", "/etc/apt/sources.list"
STANZAS = "/etc/apt/sources.list.d/kubernetes.sources"
DROP_IN = "systemd/system/kubelet.service.d/10-kubeadm.conf"
GONE = "deb {server}/gone kubernetes-xenial main\n"
MIRROR = "deb [trusted=yes] {server}/legacy kubernetes-xenial/\n"
OTHER = "deb [trusted=yes] {server}/other ./\n"
ALL = (*KUBERNETES_BINARIES, *DEPENDENCIES)
REPO = "/etc/yum.repos.d/k8s.repo"
SECTIONS = """\
[kubernetes]
name=Kubernetes
baseurl={server}/gone/kubernetes-el7-$basearch
enabled={enabled}
gpgkey={server}/gone/yum-key.gpg
  {server}/gone/rpm-package-key.gpg

[other]
name=Other
baseurl=file:///srv/lab
gpgcheck=0
"""


class Quiet(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


def binary(name, version):
    return {f"/usr/bin/{name}": f'#!/bin/sh\n[ "$1" = upgrade ] || echo Kubernetes v{version}\n'}


def release(directory, version, revision):
    """Build the packages of a version, with the files and dependencies of the legacy or the new ones."""
    directory.mkdir(parents=True, exist_ok=True)
    minor, full, is_legacy = version.rpartition(".")[0], f"{version}-{revision}", revision == "00"
    kubeadm = {"programs": binary("kubeadm", version)}
    kubelet = {"programs": binary("kubelet", version)}
    if is_legacy:
        kubeadm["files"] = {f"/etc/{DROP_IN}": "legacy\n"}
    else:
        kubeadm["programs"][f"/opt/lib/{DROP_IN}"] = "new\n"
        kubelet["files"] = {"/etc/default/kubelet": "KUBELET_EXTRA_ARGS=\n"}
    index = "".join(package(directory, name, f"{minor}.0-{revision}") for name in DEPENDENCIES)
    index += package(directory, "kubeadm", full, f"cri-tools (>= {minor}.0)", **kubeadm)
    index += package(directory, "kubelet", full, f"kubernetes-cni (>= {minor}.0)", **kubelet)
    return index + package(directory, "kubectl", full, programs=binary("kubectl", version))


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A mirror of the legacy repository, and a new one. As on pkgs.k8s.io, old minors publish an expired key."""
    top = tmp_path_factory.mktemp("site")
    with gnupg.running() as gpg, ThreadingHTTPServer(("127.0.0.1", 0), partial(Quiet, directory=top)) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        index = release(top / "legacy", "1.24.3", "00") + release(top / "legacy", "1.25.1", "00")
        for place, text in (("legacy/kubernetes-xenial", index), ("other", "")):
            (top / place).mkdir()
            publish(top / place, place.rpartition("/")[2], text)
        gpg.make("new")
        for version in ("1.24.3", "1.25.3", "1.26.1"):
            place = top / f"core:/stable:/v{version[:4]}/deb"
            publish(place, "stable", release(place, version, "1.1"))
            if version == "1.26.1":
                gpg.extend("new", "2090-06-01")
            gpg.sign(place, "new")
        yield SimpleNamespace(top=top, server=f"http://127.0.0.1:{server.server_port}", key=gpg.fingerprint("new"))
        server.shutdown()


@pytest.fixture(scope="module")
def old(tmp_path_factory, site):
    """A host with the held legacy packages of 1.24.3, and with the lists of their mirror."""
    host = AptHost(tmp_path_factory.mktemp("old") / "host")
    host.write(LIST, MIRROR.format(server=site.server))
    wanted = [f"{name}={'1.24.0' if name in DEPENDENCIES else '1.24.3'}-00" for name in ALL]
    host.do(f"apt-get update && apt-get install -y {' '.join(wanted)} && apt-mark hold {' '.join(ALL)} && rm {LIST}")
    return host


@pytest.fixture
def node_with(tmp_path, site, old):
    def make(text, path=LIST, name="host"):
        host = AptHost(tmp_path / name, like=old)
        host.write(path, text.format(server=site.server))
        return Node(host)

    return make


def planned(node, site, to="1.25", minors=("1.24", "1.25"), **changes):
    options = UpgradeOptions("u", "ann", FLAGS, None, to=to, trusted_keys=(site.key,))
    options = replace(options, **{"repository": parse_repository(site.server), **changes})
    hosts = [host_facts(node, "n")]
    offers = read_offers(node, hosts, ReleaseFiles((), print), minors, to)
    moves = find_moves(node, hosts, offers, options, None, time.time())
    build = PlanBuilder(plan="u")
    add_move_steps(build, moves.packages)
    steps = [{"url": each.params.url, "key": each.params.key} for each in build.plan("upgrade", "").steps()]
    return SimpleNamespace(offers=moves.packages["n"], steps=steps)


def preflight(node, offer):
    [(version, revision)] = offer.versions.items()
    query = SOURCES[host_facts(node, "n").install_method].preflight
    arguments = ("1.25", revision, str(version), offer.renewed_key, "", offer.new_repository)
    return parse_preflight(node.ask("n", query, *arguments))


def move_and_upgrade(node, plan):
    [params] = plan.steps
    assert [type(each) for each in apply(node, MoveRepository(), **params)[:2]] == [Needed, Done]
    apply(node, PrefetchPackages(), version="v1.25.3", packages=KUBERNETES_BINARIES, images=False)
    apply(node, SetPackageRepository(), minor="1.25")
    for names in (("kubeadm",), KUBERNETES_BINARIES):
        assert isinstance(apply(node, InstallPackages(), version="v1.25.3", packages=names)[1], Done)


def installed(node):
    return {name: (each.revision, each.held) for name, each in host_facts(node, "n").packages.items()}


def test_host_is_moved_upgraded_and_rolled_back(node_with, site):
    node = node_with(OTHER + GONE + GONE.replace("deb ", "deb-src "))
    host = node.machine
    host.write("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--node-ip=192.0.2.1\n")
    before, checksums = (
        host.read(LIST),
        "find /etc /var/lib /var/cache/apt/archives -type f -exec sha256sum {} + | sort",
    )
    files_before = host.do(checksums)

    plan = planned(node, site)
    checks, files_after_plan = preflight(node, plan.offers["1.25"]), host.do(checksums)
    move_and_upgrade(node, plan)
    upgraded, update = installed(node), host.run("apt-get update -o APT::Update::Error-Mode=any 2>&1")
    apply(node, SetPackageRepository(), minor="1.24")
    older = [f"{name}=1.24.3-*" for name in KUBERNETES_BINARIES]
    host.do(APT.install_script(), " ".join(ALL), LIST, *older)

    assert (checks, files_after_plan) == (((), ""), files_before)
    assert upgraded == {name: ("1.25.0-1.1" if name in DEPENDENCIES else "1.25.3-1.1", True) for name in ALL}
    assert (update.returncode, "legacy.bak" in update.stdout) == (0, False), update.stdout
    assert host.read(f"{LIST}.legacy.bak") == before
    assert host.read(LIST).startswith(OTHER.format(server=site.server))
    assert (host.read(f"/etc/{DROP_IN}"), "--node-ip" in host.read("/etc/default/kubelet")) == ("legacy\n", True)
    assert installed(node)["kubelet"] == ("1.24.3-1.1", True)


@pytest.mark.lab_full
@pytest.mark.parametrize(
    ("path", "text"),
    [
        (LIST, f"# {GONE}"),
        (LIST, ""),
        (MAIN, GONE + OTHER.rstrip()),
        (STANZAS, "Types: deb\nURIs: {server}/gone\nSuites: kubernetes-xenial\nComponents: main\n"),
    ],
    ids=["commented out", "deleted", "sources.list", "stanza"],
)
def test_other_forms_of_the_legacy_source_are_moved(node_with, site, path, text):
    node = node_with(text, path)

    move_and_upgrade(node, planned(node, site))

    node.machine.do("apt-get update -o APT::Update::Error-Mode=any")
    assert [file.path for file in host_facts(node, "n").repository_files] == [LIST]


@pytest.mark.parametrize(("to", "moves"), [("1.25", 0), ("1.25.1", 0), ("1.25.3", 1), ("1.26", 1)])
def test_working_mirror_stays_while_it_has_the_version(node_with, site, to, moves):
    minors = [minor for minor in ("1.24", "1.25", "1.26") if minor <= to]

    assert len(planned(node_with(MIRROR), site, to, minors).steps) == moves


def test_key_must_be_trusted(node_with, site):
    with pytest.raises(Refused) as refused:
        planned(node_with(GONE), site, trusted_keys=())

    assert refused.value.with_flags == (f"--trust-key {site.key}",)


def test_host_that_cannot_reach_the_new_repository_keeps_its_mirror(node_with, site):
    absent = parse_repository(f"{site.server}/absent")

    plan = planned(node_with(MIRROR), site, "1.26", ("1.24", "1.25", "1.26"), repository=absent)

    assert (plan.steps, plan.offers["1.25"].error, "404" in plan.offers["1.26"].error) == ([], "", True)


@pytest.mark.lab_full
def test_move_can_be_killed_at_any_point(node_with, site):
    reference = node_with(GONE + OTHER, MAIN, "reference")
    [params] = planned(reference, site).steps
    apply(reference, MoveRepository(), **params)
    checksums = "find /etc/apt -type f -exec sha256sum {} + | sort"
    move, action = step(MoveRepository.name, "n", **params), MoveRepository()

    for call in count(1):
        node = node_with(GONE + OTHER, MAIN, f"killed-{call}")
        node.machine.kill_at(call)
        node.machine.run(APT.move_script, params["url"], params["key"])
        calls = node.machine.heal()
        if not isinstance(action.decide(action.probe(node, move), move, History({})), Done):
            apply(node, action, **params)

        assert node.machine.do(checksums) == reference.machine.do(checksums), call
        if calls < call:
            break


def test_hint_for_versions_without_packages_makes_the_host_accept_files(node_with, site):
    node = node_with(GONE)
    host = node.machine
    host.shares_network = False  # the default repository must stay out of reach
    with pytest.raises(Refused) as refused:
        planned(node, site, "1.21", ("1.20", "1.21"), repository=DEFAULT_REPOSITORY)
    host.shares_network = True
    [command] = [line for line in refused.value.remedy.splitlines() if "sudo" in line]
    host.write("/usr/bin/.orchestrator/v1.25.3/kubelet", binary("kubelet", "1.25.3")["/usr/bin/kubelet"], 0o755)

    host.do(command.replace("sudo", ""))
    check_files_given([host_facts(node, "n")], ["/srv/files"])
    apply(node, InstallPackages(), version="v1.25.3", packages=("kubelet",))
    replaced = host.do("kubelet --version")
    host.do("rm /etc/orchestrator/plain-binaries")
    move_and_upgrade(node, planned(node, site))

    assert "v1.25.3" in replaced
    assert installed(node)["kubelet"] == ("1.25.3-1.1", True)


def rpms_of(version, revision):
    made = [Rpm(name, version, revision, binary(name, version)) for name in KUBERNETES_BINARIES]
    return rpms.repository(f"legacy-{version}", [rpms.packed(f"rpms-legacy-{version}", *made)])


@pytest.mark.lab_full
@pytest.mark.parametrize("enabled", [1, 0])
def test_host_with_dnf_is_moved_and_upgraded(tmp_path, site, enabled):
    place = site.top / tmp_path.name / "core:/stable:/v1.25/rpm"
    shutil.copytree(rpms_of("1.25.3", "150500.1.1"), place)
    [key] = parse_keys((debs.signing_key() / "Release.key").read_bytes())
    host = DnfHost(tmp_path / "host")
    host.offer("1", {"shell": ""})
    shutil.copytree(rpms_of("1.24.3", "0") / "x86_64", host.upper / "srv/old")
    host.do("dnf install -y --nogpgcheck /srv/old/*.rpm")
    host.write(REPO[1:], before := SECTIONS.format(server=site.server, enabled=enabled))
    node, repository = Node(host), parse_repository(f"{site.server}/{tmp_path.name}")

    plan = planned(node, site, repository=repository, trusted_keys=(key.fingerprint,))
    checks, after_plan = preflight(node, plan.offers["1.25"]), host.do(f"cat {REPO}")
    move_and_upgrade(node, plan)

    assert (checks, after_plan, host.do(f"cat {REPO}.legacy.bak")) == (((), ""), before, before)
    assert installed(node) == dict.fromkeys(KUBERNETES_BINARIES, ("1.25.3-150500.1.1", True))
    assert "other" in host.do("dnf makecache && dnf repolist")

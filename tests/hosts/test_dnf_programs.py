"""Kubernetes from signed rpm repositories, with a real dnf 4 or 5. The binaries only print their versions."""

import shlex
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from lab import rpms
from lab.rpms import Rpm
from orchestrator.cluster.facts.kubeadm import parse_preflight
from orchestrator.cluster.facts.packages import KUBERNETES_BINARIES, parse_available
from orchestrator.commands.upgrade.kubelet_check_steps import kubelet_check
from orchestrator.commands.upgrade.services.facts import parse_flag_check
from orchestrator.engine.plan import Done, Needed
from orchestrator.errors import CommandFailed
from orchestrator.maintenance.kubeadm.packages.sources import DNF
from orchestrator.maintenance.kubeadm.packages.steps import (
    InstallPackages,
    PrefetchPackages,
    SetPackageRepository,
    host_facts,
)
from orchestrator.maintenance.nodes.membership.add.steps import PREPARE, SETTINGS, UNDO
from orchestrator.shell import invocation
from tests.fakes.dnfhost import DnfHost
from tests.fakes.updating import Node, apply

pytestmark = pytest.mark.lab_full
REPOSITORY = "/etc/yum.repos.d/kubernetes.repo"
OFFICIAL = """\
[kubernetes]
name=Kubernetes
baseurl=http://{server}/core:/stable:/v1.36/rpm/
enabled=1
gpgcheck=1
gpgkey=http://{server}/core:/stable:/v1.36/rpm/repodata/repomd.xml.key
exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni
"""
#: Another id, a password, signed lists, a value of two lines, and line ends of Windows.
MIRROR = (
    "[site]\r\nname=Site\r\nbaseurl = http://me:secret@{server}/mirror/1.36/\r\nrepo_gpgcheck=1\r\ngpgcheck=True\r\n"
    "gpgkey=http://{server}/mirror/1.36/repodata/repomd.xml.key\r\n"
    "  http://{server}/core:/stable:/v1.36/rpm/repodata/repomd.xml.key\r\nexcludepkgs=kube*\r\n"
)
CUT = "%post\n[ ! -e /srv/cut ] || { rm /srv/cut; kill -9 0; }\n"
LOCKS = "cat /etc/dnf/plugins/versionlock.list /etc/dnf/versionlock.toml 2> /dev/null; true"


def packages(version, *tags):
    program = f'#!/bin/sh\n[ "$1" = upgrade ] || echo Kubernetes v{version}\n'
    made = [Rpm(name, version, "150500.1.1", {f"/usr/bin/{name}": program}, tags, CUT) for name in KUBERNETES_BINARIES]
    return rpms.packed(f"rpms-test-{version}", *made)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A web server with the repositories, at two paths each. 1.37 states its epoch of 0."""
    root, asked = tmp_path_factory.mktemp("site"), []
    offered = {
        "1.36": [packages("1.36.3")],
        "1.37": [packages("1.37.2", "Epoch: 0"), packages("1.37.10", "Requires: absent")],
    }
    for minor, sources in offered.items():
        for place in (root / f"core:/stable:/v{minor}/rpm", root / f"mirror/{minor}"):
            place.parent.mkdir(parents=True, exist_ok=True)
            place.symlink_to(rpms.repository(f"test-{minor}", sources))

    class Handler(SimpleHTTPRequestHandler):
        def log_message(self, *_):
            asked.append(self.path)

    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Handler, directory=root)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield SimpleNamespace(server=f"127.0.0.1:{server.server_port}", asked=asked, root=root)
        server.shutdown()


@pytest.fixture(scope="module", params=[4, 5], ids="dnf{}".format)
def old(request, tmp_path_factory, site):
    """A host with 1.36.3, whose rpm has no key yet."""
    host = DnfHost(tmp_path_factory.mktemp("dnf") / "host", major=request.param)
    host.offer("1", {"shell": ""})
    host.write(REPOSITORY[1:], OFFICIAL.format(server=site.server))
    host.do("dnf install -y --nogpgcheck --setopt=kubernetes.excludepkgs= kubeadm kubelet kubectl")
    return host


@pytest.fixture
def node(tmp_path, old):
    return Node(DnfHost(tmp_path / "host", like=old))


def offers(node, minor):
    return parse_available(node.ask("n", DNF.offers, minor))


def preflight(node, version="1.37.2"):
    return parse_preflight(node.ask("n", DNF.preflight, "1.37", f"{version}-150500.1.1", f"v{version}"))


def install(node, version, names=KUBERNETES_BINARIES):
    """Change the repository, and install. Return the decision afterwards."""
    apply(node, SetPackageRepository(), minor=version.rpartition(".")[0])
    return apply(node, InstallPackages(), version=f"v{version}", packages=names)[1]


def state(node):
    """The versions that rpm and the binaries report, and the held packages."""
    found = host_facts(node, "n").packages
    reported = node.machine.do("kubeadm; kubelet; kubectl").replace("Kubernetes ", "").split()
    return {*(f"v{package.revision.partition('-')[0]}" for package in found.values()), *reported}, [
        n for n in KUBERNETES_BINARIES if found[n].held
    ]


def test_query_reports_versions_and_holds_and_changes_nothing(node):
    cached = "find /var/cache/*dnf* -type f -path '*/*dnf*/*/*' -exec sha256sum {} + | sort"
    look = f"rpm -qa | sort; cat {REPOSITORY}; {cached}"
    before = node.machine.do(look)

    found, newer, unreleased, checks = (
        host_facts(node, "n"),
        offers(node, "1.37"),
        offers(node, "1.38"),
        preflight(node),
    )

    assert (found.install_method, [(s.path, s.minors) for s in found.repository_files]) == (
        "dnf",
        [(REPOSITORY, ("1.36",))],
    )
    assert state(node) == ({"v1.36.3"}, list(KUBERNETES_BINARIES))
    assert (sorted(map(str, newer.versions)), newer.error) == (["v1.37.10", "v1.37.2"], "")
    assert (unreleased.versions, unreleased.not_released) == ({}, True)
    assert checks == ((), "")
    assert node.machine.do(look) == before


@pytest.mark.parametrize("text", [OFFICIAL, MIRROR], ids=["official", "mirror"])
def test_what_was_prefetched_is_installed_without_a_download_and_can_be_downgraded(node, site, text):
    node.machine.write(REPOSITORY[1:], text := text.format(server=site.server))
    checks = preflight(node)
    apply(node, PrefetchPackages(), version="v1.37.2", packages=KUBERNETES_BINARIES, images=False)
    site.asked.clear()

    first, second = install(node, "1.37.2", ("kubeadm",)), install(node, "1.37.2")
    asked, new, moved = list(site.asked), state(node), (node.machine.upper / REPOSITORY[1:]).read_bytes().decode()
    left = node.machine.do("find /var/cache -name 'kube*1.37*.rpm'")
    back = install(node, "1.36.3")

    assert checks == ((), "")
    assert [type(decision) for decision in (first, second, back)] == [Done] * 3
    assert [path for path in asked if not path.endswith(".key")] == []
    assert (moved, left) == (text.replace("1.36", "1.37"), "")
    assert (new, state(node)) == (({"v1.37.2"}, list(KUBERNETES_BINARIES)), ({"v1.36.3"}, list(KUBERNETES_BINARIES)))


@pytest.mark.parametrize("is_prefetched", [True, False])
def test_new_kubelet_is_asked_without_being_installed(node, is_prefetched):
    unit = "ExecStart={ path=/usr/bin/kubelet ; argv[]=/usr/bin/kubelet ; ignore_errors=no }"
    node.machine.do(f"printf '#!/bin/sh\\necho \"{unit}\"\\n' > /usr/local/bin/systemctl; chmod 755 /usr/local/bin/*")
    if is_prefetched:
        apply(node, PrefetchPackages(), version="v1.37.2", packages=KUBERNETES_BINARIES, images=False)

    answer = node.ask("n", kubelet_check(DNF), "1.37", "1.37.2-*", "v1.37.2")

    assert parse_flag_check(answer) == ()
    assert state(node) == ({"v1.36.3"}, list(KUBERNETES_BINARIES))


def test_version_locks_follow_the_packages(node):
    node.machine.do(f"sed -i /^exclude/d {REPOSITORY}; dnf versionlock add kubeadm kubelet shell")
    before = node.machine.do(LOCKS)

    checks, after = preflight(node), install(node, "1.37.2")

    assert (checks, type(after), state(node)) == (((), ""), Done, ({"v1.37.2"}, ["kubeadm", "kubelet"]))
    assert node.machine.do(LOCKS) == before.replace("1.36.3", "1.37.2")
    assert "1.37.10" not in node.machine.do("dnf -q check-update kubeadm kubelet; true")


@pytest.mark.parametrize("version", ["1.37.2", "1.36.3"], ids=["forward", "back"])
def test_an_installation_that_lost_power_is_finished_or_rolled_back(node, version):
    node.machine.do("touch /srv/cut")
    with pytest.raises(CommandFailed):
        install(node, "1.37.2")
    half = [name for name, package in host_facts(node, "n").packages.items() if not package.fully_installed]

    after = install(node, version)

    assert len(half) == 1
    assert (type(after), state(node)) == (Done, ({f"v{version}"}, list(KUBERNETES_BINARIES)))
    node.machine.do("dnf check; rpm --verify kubeadm kubelet kubectl")


def test_another_transaction_is_waited_for(node):
    hold = "use Fcntl; open F, q(>/var/lib/rpm/.rpm.lock); fcntl F, F_SETLKW, $l = pack q(s@32), F_WRLCK; sleep 8"
    apply(node, SetPackageRepository(), minor="1.37")
    argv = invocation(DNF.install_script(), held="", sources="", packages=["kubeadm=1.37.2-*"])

    node.machine.do(f"perl -e '{hold}' & {shlex.join(argv)}")

    assert node.machine.do("kubeadm") == "Kubernetes v1.37.2\n"


def test_a_package_that_cannot_be_installed_is_known_beforehand(node):
    errors, why = preflight(node, "1.37.10")

    assert "nothing provides absent" in f"{errors}{why}"


def test_a_kubeadm_that_no_known_key_has_signed_is_not_run(node):
    node.machine.do(f"sed -i /^gpgkey/d {REPOSITORY}")
    _, refused = preflight(node)
    node.machine.do(f"sed -i s/^gpgcheck=1/gpgcheck=False/ {REPOSITORY}")

    assert "gpgkey" in refused
    assert preflight(node) == ((), "")


def test_a_password_of_a_repository_that_does_not_answer_is_in_no_error(node, site):
    node.machine.write(REPOSITORY[1:], MIRROR.format(server=site.server).replace("/mirror/", "/k8s/"))

    with pytest.raises(CommandFailed) as fetching:
        apply(node, PrefetchPackages(), version="v1.37.2", packages=KUBERNETES_BINARIES, images=False)
    with pytest.raises(CommandFailed) as installing:
        install(node, "1.37.2")

    said = [offers(node, "1.37").error, preflight(node)[1], str(fetching.value), str(installing.value)]
    assert all(text and "secret" not in text for text in said), said
    assert isinstance(apply(node, SetPackageRepository(), minor="1.36")[0], Needed)


# ---- node add -------------------------------------------------------------------------------------------------------

ADDED = "/var/lib/orchestrator/add-1/added"
#: What would reach the kernel or the services of this machine.
HARMLESS = "for name in systemctl modprobe sync; do ln -sf /bin/true $(command -v $name || echo /bin/$name); done"


def test_a_bare_host_gets_the_repositories_of_the_cluster_and_is_put_back(node, site, tmp_path):
    """The cluster holds its packages by version locks. The host has the repository of another minor version."""
    plane, host = node.machine, DnfHost(tmp_path / "bare", major=node.machine.major)
    runtime = {"/usr/bin/containerd": "#!/bin/sh\n", "/usr/bin/ctr": "#!/bin/sh\necho grpc.v1 cri ok\n"}
    packed = rpms.packed("rpms-test-runtime", Rpm("containerd.io", "2.1.0", "1", runtime))
    (site.root / f"docker{plane.major}").symlink_to(rpms.repository("test-runtime", [packed]))
    docker = f"[docker]\nname=d\nbaseurl=http://{site.server}/docker{plane.major}/\ngpgkey=file:///etc/docker.key\n"
    plane.write("etc/yum.repos.d/docker-ce.repo", docker)
    plane.write("etc/docker.key", (site.root / "mirror/1.36" / rpms.KEY).read_text())
    plane.do("rm -f /usr/bin/containerd /usr/bin/ctr; dnf install -y containerd.io")
    host.write("etc/yum.repos.d/k8s.repo", OFFICIAL.format(server=site.server).replace("1.36", "1.37").split("excl")[0])
    host.offer("1", {"shell": ""})
    host.do(f"{HARMLESS}; rm -f /usr/bin/containerd /usr/bin/ctr")
    look = "rpm -qa; head /etc/yum.repos.d/* /etc/docker.key /usr/bin/kube* 2> /dev/null; true"
    before = host.do(look)
    for name in ("own", "files", "packages", "settings", "there"):
        host.write(f"{ADDED[1:]}/{name}", "")
    # Without the settings of the kernel, which is this machine's.
    assert plane.run(f"({SETTINGS}) > /cluster.tar", "1.36").returncode == 0
    plane.do("mkdir /x; cd /x; tar -xf /cluster.tar; : > kernel; : > swap; tar -cf /cluster.tar .")
    (plane.upper / "cluster.tar").rename(host.upper / ADDED[1:] / "cluster.tar")

    prepared = host.run('exec "$@"', *invocation(PREPARE, plan="add-1", version="1.36.3-*"))
    assert prepared.returncode == 0, prepared.stdout + prepared.stderr
    installed = state(Node(host)), host.do("rpm -q containerd.io; ls /etc/yum.repos.d").split()
    undone = host.run(UNDO, "add-1")

    assert installed == (
        ({"v1.36.3"}, list(KUBERNETES_BINARIES)),
        ["containerd.io-2.1.0-1.x86_64", "containerd.repo", "k8s.repo", "lab.repo"],
    )
    assert (undone.returncode, host.do(look)) == (0, before), undone.stderr

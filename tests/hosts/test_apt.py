"""Packages of Kubernetes changed by the machine's own apt and dpkg, in directories of their own."""

from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_host
from orchestrator.cluster.facts.kubeadm import parse_preflight
from orchestrator.cluster.facts.packages import KUBERNETES_BINARIES, parse_available
from orchestrator.commands.upgrade.kubelet_check_steps import kubelet_check
from orchestrator.commands.upgrade.services.facts import parse_flag_check
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.packages.sources import APT
from tests.fakes import apt_scripts, scripts
from tests.fakes.apt_scripts import DOWNGRADE, INSTALL, OFFERS, SET_REPOSITORY
from tests.fakes.apthost import AptHost, package, repository

pytestmark = pytest.mark.root

LIST = "/etc/apt/sources.list.d/kubernetes.list"
STANZA = """\
# moved here by hand
Types: deb
URIs: {url}
Suites: ./
Trusted: yes
"""
#: Where a mirror has the repository of a minor.
LAYOUTS = (
    "core:/stable:/v{}/deb",
    "kubernetes-new/core/stable/v{}/deb",
    "core%3A/stable%3A/v{}/deb",
    "k8s-v{}",
    "{}/x",
)


@pytest.fixture(scope="module")
def mirror(tmp_path_factory):
    """Repositories of two minors below paths of each kind, and one that has both."""
    top = tmp_path_factory.mktemp("mirror")
    for minor in ("1.36", "1.37"):
        repository(top / minor, minor)
        for layout in LAYOUTS[:-1]:
            place = top / layout.format(minor).replace("%3A", ":")
            place.parent.mkdir(parents=True, exist_ok=True)
            if not place.exists():
                place.symlink_to(top / minor)
        (top / minor / "x").symlink_to(top / minor)
    repository(top / "all", "1.36", "1.37")
    return top


@pytest.fixture(scope="module")
def old(tmp_path_factory, mirror):
    """A host at 1.36, without sources."""
    host = AptHost(tmp_path_factory.mktemp("old") / "host")
    host.write(LIST, f"deb [trusted=yes] file:{mirror}/1.36 ./\n")
    host.do(f"apt-get update && apt-get install -y {' '.join(KUBERNETES_BINARIES)} && rm {LIST}")
    return host


@pytest.fixture
def installed(tmp_path, old):
    """A host at 1.36 that has its packages from a URL, and has read its lists."""

    def make(url, *, held=KUBERNETES_BINARIES, text="deb [trusted=yes] {url} ./\n", file=LIST):
        host = AptHost(tmp_path / "host", like=old)
        host.write(file, text.format(url=f"file:{url}"))
        host.do(f"apt-get update && apt-mark hold {' '.join(held)}")
        return host

    return make


def look(host):
    return parse_host("n", host.run(queries.HOST_VERSIONS.script).stdout)


def offered(host, minor):
    return parse_available(host.run(OFFERS.script, minor).stdout)


@pytest.mark.parametrize(
    "layout", [LAYOUTS[0], *(pytest.param(layout, marks=pytest.mark.lab_full) for layout in LAYOUTS[1:])]
)
def test_a_mirror_with_a_path_of_its_own_is_moved_to_another_minor(installed, mirror, layout):
    url = f"{mirror}/{layout}"
    host = installed(url.format("1.36"))

    there, next_minor = look(host).repository_files, offered(host, "1.37")
    moved = host.run(SET_REPOSITORY, "1.37")

    assert [(source.path, source.minors) for source in there] == [(LIST, ("1.36",))]
    assert next_minor.versions == {parse("1.37.2"): "1.37.2-1.1"}
    assert moved.returncode == 0, moved.stderr
    assert host.read(LIST) == f"deb [trusted=yes] file:{url.format('1.37')} ./\n"
    assert host.read(f"{LIST}.v1.36.bak") == f"deb [trusted=yes] file:{url.format('1.36')} ./\n"
    assert look(host).repository_files[0].minors == ("1.37",)


def test_a_stanza_is_moved_and_all_else_in_its_file_stays(installed, mirror):
    file = "/etc/apt/sources.list.d/kubernetes.sources"
    host = installed(f"{mirror}/k8s-v1.36", text=STANZA, file=file)

    assert host.run(SET_REPOSITORY, "1.37").returncode == 0

    assert host.read(file) == STANZA.format(url=f"file:{mirror}/k8s-v1.37")


def test_a_runtimes_repository_and_embedded_keys_are_left_alone(tmp_path):
    host, file = AptHost(tmp_path / "host"), "/etc/apt/sources.list.d/kubernetes.sources"
    core, runtime = (
        "https://pkgs.k8s.io/core:/stable:/v{}/deb/",
        "https://pkgs.k8s.io/addons:/cri-o:/stable:/v1.36/deb/",
    )
    key = "Signed-By:\n -----BEGIN PGP PUBLIC KEY BLOCK-----\n .\n 1.36/v1.36\n -----END PGP PUBLIC KEY BLOCK-----\n"
    text = f"Types: deb\nURIs: {core}\nSuites: /\n{key}\nTypes: deb\nURIs: {runtime}\nSuites: /\n"
    host.write(file, text.format("1.36"))

    assert host.run(SET_REPOSITORY, "1.37").returncode == 0

    assert host.read(file) == text.format("1.37")


def test_a_repository_in_two_files_counts_once(installed, mirror):
    host = installed(f"{mirror}/k8s-v1.36")
    host.write("/etc/apt/sources.list.d/kubernetes.sources", STANZA.format(url=f"file:{mirror}/k8s-v1.36"))

    found = offered(host, "1.37")

    assert (found.error, list(found.versions)) == ("", [parse("1.37.2")])


def test_one_repository_of_all_minors_stays_as_it_is(installed, mirror):
    host = installed(f"{mirror}/all")

    assert [source.minors for source in look(host).repository_files] == [()]
    assert parse("1.37.2") in offered(host, "1.37").versions
    assert host.run(SET_REPOSITORY, "1.37").returncode == 0
    assert not (host.root / f"{LIST}.v.bak".lstrip("/")).exists()
    lacking = offered(host, "1.38")
    assert lacking.not_released
    assert all(part in lacking.error for part in (LIST, "1.38", f"file:{mirror}/all"))


@pytest.mark.parametrize(
    ("file", "text"),
    [
        (LIST, "# deb [trusted=yes] {url} ./ # disabled on upgrade to noble\n"),
        ("/etc/apt/sources.list.d/kubernetes.sources", f"{STANZA}Enabled: no\n"),
    ],
)
def test_a_source_that_is_disabled_is_reported_and_left_alone(installed, mirror, file, text):
    host = installed(f"{mirror}/core:/stable:/v1.36/deb", file=file, text=text)
    before = host.read(file)

    assert [(source.path, source.used) for source in look(host).repository_files] == [(file, False)]
    assert file in offered(host, "1.37").error
    assert host.run(SET_REPOSITORY, "1.37").returncode == 0
    assert host.read(file) == before


@pytest.mark.parametrize("held", [KUBERNETES_BINARIES, (*KUBERNETES_BINARIES, "cri-tools", "kubernetes-cni")])
def test_what_the_packages_depend_on_moves_with_them_and_is_held_as_before(installed, mirror, held):
    host = installed(f"{mirror}/k8s-v1.36", held=held)
    host.run(SET_REPOSITORY, "1.37")

    for names in (["kubeadm"], ["kubelet", "kubectl"]):
        done = host.run(INSTALL, " ".join(held), LIST, *(f"{name}=1.37.2-*" for name in names))
        assert done.returncode == 0, done.stderr

    found = look(host).packages
    assert {name: package.revision for name, package in found.items()} == {
        **dict.fromkeys(KUBERNETES_BINARIES, "1.37.2-1.1"),
        **dict.fromkeys(("cri-tools", "kubernetes-cni"), "1.37.0-1.1"),
    }
    assert {name for name, package in found.items() if package.held} == set(held)


def test_what_apt_does_not_free_by_itself_is_fetched_too(installed, mirror):
    host = installed(f"{mirror}/k8s-v1.36")
    pin = "Package: cri-tools kubernetes-cni\nPin: version 1.36.*\nPin-Priority: 1001\n"
    host.write("/etc/apt/preferences.d/kubernetes", pin)  # as strict as apt's new solver is with what is held

    fetched = host.run(
        apt_scripts.PREFETCH, "1.37", "v1.37.2", "no", *(f"{name}=1.37.2-*" for name in KUBERNETES_BINARIES)
    )

    assert fetched.returncode == 0, fetched.stderr
    there = {path.name for path in (host.root / "var/cache/apt/archives").glob("*.deb")}
    assert {"cri-tools_1.37.0-1.1_all.deb", "kubernetes-cni_1.37.0-1.1_all.deb"} <= there


@pytest.mark.parametrize("before", ["true", "rm -r /var/cache/apt/archives"])
def test_what_is_held_is_fetched_with_what_needs_it(installed, mirror, before):
    host = installed(f"{mirror}/k8s-v1.36", held=(*KUBERNETES_BINARIES, "cri-tools"))
    host.do(before)
    wanted = [f"{name}=1.37.2-*" for name in KUBERNETES_BINARIES]

    fetched = host.run(apt_scripts.PREFETCH, "1.37", "v1.37.2", "no", *wanted)

    assert fetched.returncode == 0, fetched.stderr
    there = {path.name for path in (host.root / "var/cache/apt/archives").glob("*.deb")}
    assert {"cri-tools_1.37.0-1.1_all.deb", "kubeadm_1.37.2-1.1_all.deb"} <= there


def test_a_proxy_set_only_in_apts_configuration_is_used(installed, mirror):
    class Proxy(SimpleHTTPRequestHandler):
        def translate_path(self, path):
            return str(mirror / path.partition("mirror.example.org/")[2])

        def log_message(self, *_):
            pass

    host = installed(f"{mirror}/k8s-v1.36")
    host.write(LIST, "deb [trusted=yes] http://joe:secret@mirror.example.org/k8s-v1.36 ./\n")
    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        Thread(target=proxy.serve_forever, daemon=True).start()
        host.write("/etc/apt/apt.conf.d/proxy", f'Acquire::http::Proxy "http://127.0.0.1:{proxy.server_port}";\n')
        said = host.run(OFFERS.script, "1.37").stdout
        proxy.shutdown()

    assert parse("1.37.2") in parse_available(said).versions
    assert "secret" not in said


def test_pinned_dependencies_are_upgraded_too(installed, mirror):
    host = installed(f"{mirror}/k8s-v1.36")
    host.run(SET_REPOSITORY, "1.37")
    names = f"{' '.join(KUBERNETES_BINARIES)} cri-tools kubernetes-cni"
    host.write("/etc/apt/preferences.d/kubernetes", f"Package: {names}\nPin: version 1.36.*\nPin-Priority: 1001\n")

    done = host.run(INSTALL, "kubeadm", LIST, "kubeadm=1.37.2-*")

    assert done.returncode == 0, done.stderr
    assert look(host).packages["cri-tools"].revision == "1.37.0-1.1"


def test_a_package_that_was_left_half_configured_is_finished_first(installed, mirror):
    host = installed(f"{mirror}/k8s-v1.36")
    status = host.read("/var/lib/dpkg/status").replace("hold ok installed", "hold ok half-configured", 1)
    host.write("/var/lib/dpkg/status", status)
    assert "half configured" in look(host).half_installed_packages
    host.run(SET_REPOSITORY, "1.37")

    done = host.run(INSTALL, " ".join(KUBERNETES_BINARIES), LIST, "kubeadm=1.37.2-*")

    assert done.returncode == 0, done.stderr
    assert look(host).half_installed_packages == ""


def test_a_killed_installation_is_finished_though_the_settings_were_there_before_the_package(tmp_path):
    settings = "/run/containerd.toml"
    packages = tmp_path / "packages"
    packages.mkdir()
    package(packages, "containerd", "1.7", files={settings: "of the package"})
    host = AptHost(tmp_path / "host")
    host.write(settings, "of the cluster")
    host.do(f"dpkg --unpack {packages}/containerd_1.7_all.deb")

    done = host.run(INSTALL, "", "", "containerd")

    assert done.returncode == 0, done.stderr
    assert "exited with" not in done.stdout
    assert host.do("dpkg --audit") == ""
    assert host.read(settings) == "of the cluster"


@pytest.mark.parametrize(
    ("held", "others", "told"),
    [
        ((*KUBERNETES_BINARIES, "cri-tools"), "", ""),
        (KUBERNETES_BINARIES, "Breaks: kubelet (>= 1.37)", "will be REMOVED: agent"),
    ],
)
def test_what_apt_would_refuse_is_known_before_a_node_is_drained(installed, mirror, held, others, told):
    host = installed(f"{mirror}/k8s-v1.36", held=held)
    agent = "Package: agent\nStatus: hold ok installed\nMaintainer: x\nArchitecture: all\nVersion: 1\nDescription: x\n"
    host.write("/var/lib/dpkg/status", f"{host.read('/var/lib/dpkg/status')}\n{agent}{others}\n")

    said = host.run(apt_scripts.PREFLIGHT.script, "1.37", "1.37.2-1.1", "v1.37.2").stdout

    found, _ = parse_preflight(said)
    assert [complaint.check for complaint in found] == (["Packages"] if told else [])
    assert told in "".join(complaint.text for complaint in found)


def test_kubeadm_that_is_ahead_of_the_cluster_is_replaced(installed, mirror):
    host = installed(f"{mirror}/k8s-v1.36")
    host.do(SET_REPOSITORY, "1.37")
    host.do(INSTALL, "", LIST, "kubeadm=1.37.2-*")

    said = host.run(apt_scripts.PREFLIGHT.script, "1.36", "1.36.3-1.1", "v1.36.3").stdout
    host.do(SET_REPOSITORY, "1.36")
    host.do(INSTALL, "", LIST, "kubeadm=1.36.3-*")

    assert not parse_preflight(said)[0]
    assert look(host).packages["kubeadm"].revision == "1.36.3-1.1"


def test_downgrade_leaves_dependencies_alone(installed, mirror):
    host = installed(f"{mirror}/k8s-v1.36")
    host.run(SET_REPOSITORY, "1.37")
    host.run(INSTALL, "", LIST, *(f"{name}=1.37.2-*" for name in KUBERNETES_BINARIES))
    host.run(SET_REPOSITORY, "1.36")

    wanted = ("kubelet=1.36.3-*", "kubectl=1.36.3-*")
    host.program("systemctl")
    done = host.run(DOWNGRADE, "kubelet", LIST, *wanted)

    assert done.returncode == 0, done.stderr
    assert look(host).packages["kubelet"].revision == "1.36.3-1.1"


def test_another_directory_is_used_if_var_tmp_is_noexec(installed, mirror):
    host = installed(f"{mirror}/k8s-v1.36")
    script = scripts.using("maintenance/kubeadm/packages/apt/sandbox.sh", 'make_sandbox "$1"; echo "$dir"')

    there = host.run(script, "1.37").stdout
    hardened = host.run(script, "1.37", before="mount -t tmpfs -o noexec tmpfs /var/tmp").stdout

    assert there.startswith("/var/tmp/orchestrator.")
    assert hardened.startswith("/var/lib/orchestrator.")


@pytest.mark.parametrize("is_prefetched", [True, False])
def test_new_kubelet_is_asked_without_being_installed(installed, tmp_path, is_prefetched):
    directory = tmp_path / "both"
    repository(directory, "1.36")
    kubelet = '#!/bin/sh\n[ "$1" = --version ] || { echo "Error: no, says 1.37"; exit 1; }\n'
    with (directory / "Packages").open("a") as index:
        index.write(package(directory, "kubelet", "1.37.2-1.1", programs={"/usr/bin/kubelet": kubelet}))
    host = installed(directory)
    host.program("systemctl", 'echo "ExecStart={ path=/usr/bin/kubelet ; argv[]=/usr/bin/kubelet ; ignore_errors=no }"')
    if is_prefetched:
        host.do(apt_scripts.PREFETCH, "1.37", "v1.37.2", "no", "kubelet=1.37.2-*")
        (directory / "kubelet_1.37.2-1.1_all.deb").unlink()

    [rejected] = parse_flag_check(host.ask("n", kubelet_check(APT), "1.37", "1.37.2-*", "v1.37.2"))

    assert rejected.message == "no, says 1.37"
    assert look(host).packages["kubelet"].revision == "1.36.3-1.1"

"""What hosts answer, read into facts."""

import pytest

from lab.installation import CHECKOUT
from orchestrator.cluster.facts import host, kubeadm, packages
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import PreflightError
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.packages import SWITCHED_OFF
from orchestrator.cluster.facts.sections import Section, sections
from orchestrator.errors import FactUnreadable
from orchestrator.kube.versions import parse
from orchestrator.maintenance.etcd.members import EtcdFacts, parse_etcd
from tests.fakes.static_pods import static_pod

FACTS = CHECKOUT / "tests/facts/hosts"
V136 = parse("v1.36.3")


def captured(name):
    return (FACTS / f"{name}.txt").read_text()


@pytest.fixture
def plane():
    return host.parse_host("dev-control-plane", captured("examine.dev-control-plane"))


@pytest.fixture
def worker():
    return host.parse_host("dev-worker", captured("examine.dev-worker"))


# ---- the frame --------------------------------------------------------------------------------------------------


def test_answer_is_split_at_its_headings():
    found = sections("noise\n noise\n@@disk /\n a\n b\n@@empty\n@@disk /var lib\n c\n")

    assert found == {
        "disk": [Section(("/",), "a\nb"), Section(("/var", "lib"), "c")],
        "empty": [Section((), "")],
    }


def test_heading_like_line_inside_a_text_is_text():
    assert sections("@@file /x\n @@boot\n  two\n@@boot\n id") == {
        "file": [Section(("/x",), "@@boot\n two")],
        "boot": [Section((), "id")],
    }


@pytest.mark.parametrize("answer", ["", "\n", " text\n", "nothing at all"])
def test_an_answer_without_heads_has_no_sections(answer):
    assert sections(answer) == {}


def test_heading_without_a_name_is_dropped_with_its_text():
    assert sections("@@boot\n id\n@@\n lost\n") == {"boot": [Section((), "id")]}


# ---- a host -----------------------------------------------------------------------------------------------------


def test_a_control_plane_reports_what_runs_and_what_is_installed(plane):
    assert plane.node == "dev-control-plane"
    assert plane.boot_id == "7518f623-7d1d-4ddd-a69b-77841a3a400a"
    assert (plane.os, plane.install_method) == ("Debian GNU/Linux 12 (bookworm)", "apt")
    assert (plane.kubeadm, plane.kubelet, plane.running_kubelet_version) == (V136, V136, V136)
    assert not plane.kubelet_binary_replaced
    assert plane.kubelet_args[0] == "--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf"
    assert set(plane.packages) == {"kubeadm", "kubelet", "kubectl"}
    assert all(p.held and p.fully_installed and p.revision == "1.36.3-1.1" for p in plane.packages.values())
    assert plane.half_installed_packages == ""
    assert [s.minors for s in plane.repository_files] == [("1.36",)]


def test_its_static_pods_are_known_by_manifest_and_by_process(plane):
    server = plane.manifests["kube-apiserver"]

    assert tuple(plane.manifests) == kubeadm.STATIC_PODS
    assert tuple(plane.components) == kubeadm.STATIC_PODS
    assert plane.components["etcd"] == parse("3.6.8")
    assert server.image == "registry.k8s.io/kube-apiserver:v1.36.3"
    assert server.version == V136
    assert server.flag("advertise-address") == "198.18.1.11"
    assert server.flag("runtime-config") == ""
    assert server.flag("feature-gates") == ""
    assert plane.manifests["etcd"].flag("data-dir") == "/var/lib/etcd"
    assert (plane.control_plane, plane.api_server_version) == (True, V136)


def test_its_disks_settings_and_certificates_are_known(plane):
    assert {path: disk.mount for path, disk in plane.disks.items()} == {
        "/": "/",
        "/etc/kubernetes": "/",
        "/var/lib/etcd": "/var",
        "/var/lib/containerd": "/var",
        "/var/cache/apt/archives": "/var",
    }
    assert plane.disks["/"].free_bytes == 49246855168 < plane.disks["/"].size_bytes
    assert plane.sizes_bytes == {"/var/lib/etcd": 129622016, "/etc/kubernetes/tmp": 8192}
    assert (plane.swap, plane.cgroup) == (False, "v1")
    assert "failCgroupV1: false" in plane.files["/var/lib/kubelet/config.yaml"]
    assert (
        plane.files["/etc/default/kubelet"] == "KUBELET_EXTRA_ARGS=--runtime-cgroups=/system.slice/containerd.service"
    )
    assert "registry.k8s.io/etcd:3.7.0-0" in plane.images
    assert [certificate.name for certificate in plane.certificates] == ["apiserver", "ca"]


def test_a_worker_has_no_part_of_a_control_plane(worker):
    assert (worker.control_plane, worker.api_server_version) == (False, None)
    assert (worker.manifests, worker.components, worker.certificates, worker.sizes_bytes) == ({}, {}, (), {})
    assert worker.running_kubelet_version == V136
    assert len(worker.images) > 10


def test_a_host_with_nothing_on_it_is_empty_and_not_an_error():
    answer = (
        "@@boot\n id\n@@clock\n@@os\n Rocky Linux 9.4\n@@kubelet\n@@installed\n@@half-installed\n@@swap\n@@cgroup\n"
    )

    assert host.parse_host("n", answer) == HostFacts("n", boot_id="id", os="Rocky Linux 9.4")
    assert host.parse_host("n", "") == HostFacts("n")


def test_trouble_on_a_host_is_found():
    found = host.parse_host(
        "n",
        "@@running /usr/bin/kubelet (deleted)\n Kubernetes v1.36.3\n"
        "@@half-installed\n The following packages are only half configured:\n  kubelet\n"
        "@@swap\n /dev/vdb partition 1 0 -2\n"
        "@@cgroup\n cgroup2fs\n"
        "@@component kube-apiserver 7\n"
        "@@manifest /etc/kubernetes/manifests/kube-apiserver.yaml\n spec:\n"
        "@@manifest /etc/kubernetes/manifests/notes.txt\n hello\n",
    )

    assert found.kubelet_binary_replaced
    assert found.half_installed_packages.endswith("kubelet")
    assert (found.swap, found.cgroup) == (True, "v2")
    assert found.components == {"kube-apiserver": None}
    assert found.repository_files == ()
    assert found.manifests == {"kube-apiserver": Manifest("/etc/kubernetes/manifests/kube-apiserver.yaml", "spec:")}
    assert (found.control_plane, found.api_server_version) == (True, None)


def test_binary_that_shadows_the_packaged_one_is_detected():
    found = host.parse_host("n", "@@shadowing kubeadm /usr/local/bin/kubeadm\n@@shadowing kubelet\n")

    assert found.shadowing_binaries == {"kubeadm": "/usr/local/bin/kubeadm"}


@pytest.mark.parametrize(
    ("manifest", "process", "server"),
    [
        ("v1.37.2", "v1.36.3", "v1.36.3"),
        ("v1.36.3", "v1.37.2", "v1.36.3"),
        ("v1.37.2", None, "v1.37.2"),
        ("latest", "v1.37.2", "v1.37.2"),
        ("latest", None, None),
    ],
)
def test_an_api_server_is_as_old_as_the_older_one_of_its_manifest_and_its_process(manifest, process, server):
    found = HostFacts(
        "n",
        manifests={"kube-apiserver": Manifest("kube-apiserver", static_pod("server", image=f"k8s/server:{manifest}"))},
        components={"kube-apiserver": parse(process) if process else None},
    )

    assert found.api_server_version == (parse(server) if server else None)


@pytest.mark.parametrize(
    ("answer", "what"),
    [
        ("@@disk /\n df: cannot\n", "df printed 'df: cannot'"),
        ("@@disk /\n overlay many 1 2 3% /\n", "df .*'many'"),
        ("@@sizes\n much\t/var/lib/etcd\n", "du .*'much'"),
    ],
)
def test_malformed_section_is_an_error(answer, what):
    with pytest.raises(FactUnreadable, match=what):
        host.parse_host("n", answer)


def test_a_line_of_du_without_a_size_is_ignored():
    assert host.parse_host("n", "@@sizes\n 5\t/a\n du: cannot read\n").sizes_bytes == {"/a": 5}


# ---- etcd and the API server ------------------------------------------------------------------------------------


def test_etcd_is_read_with_its_health_and_without_alarms():
    found = parse_etcd(captured("etcd"))

    assert [m.name for m in found.members] == ["dev-control-plane"]
    assert [(s.version, s.quota_bytes) for s in found.statuses] == [("3.6.8", 2147483648)]
    assert found.health == {"https://198.18.1.11:2379": ""}
    assert found.alarms == ()


def test_a_host_without_etcd_has_no_members():
    assert parse_etcd("") == EtcdFacts()
    assert parse_etcd("@@members\n@@status\n@@health\n@@alarms\n") == EtcdFacts()


def test_member_without_a_status_is_not_mistaken_for_a_remote_one():
    assert parse_etcd("@@stacked\n@@members\n@@status\n@@health\n@@alarms\n") == EtcdFacts(stacked=True)
    assert parse_etcd("@@stacked\n" + captured("etcd")).stacked


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        ("", ""),
        ("@@broken https://lb:6443\n Unable to connect\n", "https://lb:6443: Unable to connect"),
        ("@@broken https://lb:6443\n", "https://lb:6443: no response"),
    ],
)
def test_an_endpoint_that_breaks_says_where_and_why(answer, why):
    assert host.parse_endpoint(answer) == why


@pytest.mark.parametrize(
    ("answer", "stale"),
    [
        ("@@wanted\n a\n b\n@@pod etcd\n a\n@@pod kube-apiserver\n c\n", ("kube-apiserver",)),
        ("@@wanted\n a\n@@pod etcd\n@@pod kube-apiserver\n a\n", ()),
        ("@@wanted\n@@pod etcd\n a\n", ()),
        ("@@wanted\n a\n b\n@@mirror\n a\n@@pod etcd\n a\n@@pod kube-apiserver\n b\n", ("kube-apiserver",)),
        ("@@wanted\n a\n@@mirror\n@@pod etcd\n a\n", ()),
        ("", ()),
    ],
)
def test_static_pods_are_compared_with_the_kubelet_and_the_api(answer, stale):
    assert host.parse_outdated_static_pods(answer) == stale


def test_mirror_pods_may_lag_only_if_the_kubelet_confirms_its_pods():
    lagging = "@@mirror\n old\n@@pod etcd\n new\n"

    assert host.parse_outdated_static_pods(f"@@wanted\n new\n{lagging}", mirrors_may_lag=True) == ()
    assert host.parse_outdated_static_pods(f"@@wanted\n{lagging}", mirrors_may_lag=True) == ("etcd",)


def test_members_are_known_though_none_answers():
    members = captured("etcd").split("@@status")[0]

    found = parse_etcd(members + '@@status\n@@health\n@@alarms\n {"alarms":[{"memberID":255,"alarm":1}]}\n')

    assert len(found.members) == 1
    assert (found.statuses, found.health) == ((), {})
    assert found.alarms == ("NOSPACE on member ff",)


def test_an_answer_without_the_alarms_is_an_error_and_not_a_cluster_without_them():
    with pytest.raises(FactUnreadable, match="alarm list"):
        parse_etcd(captured("etcd").split("@@alarms")[0])


def test_an_api_server_that_answers_reports_its_version():
    assert host.parse_api(captured("api")) == ("", V136)


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        ("@@broken readyz\n failed\n@@failing\n etcd log\n", "not ready (failing: etcd, log)"),
        ("@@broken readyz\n [-]etcd failed: reason withheld\n", "readyz: [-]etcd failed: reason withheld"),
        ("@@broken read\n", "read: no response"),
        (
            "@@broken readyz\n Error from server (Forbidden): forbidden\n",
            "still starting (RBAC rules are not loaded yet)",
        ),
        ("@@version\n", "no response to /version"),
        ("", "no response to /version"),
    ],
)
def test_failing_api_server_has_a_reason(answer, why):
    assert host.parse_api(answer) == (why, None)


@pytest.mark.parametrize(
    ("answer", "watches"),
    [
        ("@@watches\n 12\n", 12),
        ("@@watches\n 1.2e+03\n", 1200),
        ("@@watches\n 0\n", None),
        ("@@watches\n .\n", None),
        ("@@watches\n Error from server (Forbidden)\n", None),
        ("@@watches\n", None),
        ("", None),
    ],
)
def test_watch_count_is_a_number_or_unknown(answer, watches):
    assert host.parse_watches(answer) == watches


# ---- repositories and kubeadm -----------------------------------------------------------------------------------

MADISON = "@@madison\n" + "".join(
    f"    {name} | 1.37.2-1.1 | http://x/core:/stable:/v1.37/deb  Packages\n"
    for name in ("kubeadm", "kubelet", "kubectl")
)


@pytest.mark.parametrize(
    ("update", "error"),
    [
        ("@@update 0\n Get:1 http://x InRelease [1394 B]\n Reading package lists...\n", ""),
        ("@@update 0\n", ""),
        (
            "@@update 0\n Err:1 http://x InRelease\n W: Failed to fetch http://x\n",
            "Err:1 http://x InRelease; W: Failed to fetch http://x",
        ),
        ("@@update 100\n E: The repository is not signed.\n", "E: The repository is not signed."),
        ("@@update 100\n Error: The repository is not signed.\n", "Error: The repository is not signed."),
    ],
)
def test_what_a_repository_offers_comes_with_what_apt_complains_of(update, error):
    found = packages.parse_available(update + MADISON)

    assert found.versions == {parse("1.37.2"): "1.37.2-1.1"}
    assert found.error == error


@pytest.mark.parametrize(
    ("update", "error"),
    [
        ("@@update 137\n Reading package lists...\n", "Reading package lists..."),
        ("@@update 137\n", "updating the package lists failed with exit code 137"),
        ("@@update\n", "updating the package lists failed with exit code ?"),
    ],
)
def test_silent_update_failure_is_still_a_failure(update, error):
    assert packages.parse_available(f"{update}@@madison\n").error == error


@pytest.mark.parametrize(
    "warning",
    [
        "W: http://x: Key is stored in legacy trusted.gpg keyring (/etc/apt/trusted.gpg), see apt-key(8).",
        "Warning: http://x: Policy will reject signature within a year, see --audit for details",
        "W: Target Packages (Packages) is configured multiple times in a.list:1 and b.list:1",
    ],
)
def test_warning_about_the_future_is_not_an_error(warning):
    assert packages.parse_available(f"@@update 0\n {warning}\n{MADISON}").error == ""


def test_a_version_that_is_offered_is_one_without_the_packages_revision():
    (version,) = packages.parse_available(f"@@update 0\n{MADISON}").versions

    assert str(version) == "v1.37.2"


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        ("@@certificate apiserver\n", "missing or damaged: apiserver"),
        (
            "@@certificate ca\n -----BEGIN CERTIFICATE-----\n AAAA\n -----END CERTIFICATE-----\n",
            "missing or damaged: ca",
        ),
        ("", ""),
    ],
)
def test_unreadable_certificates_come_with_the_reason(answer, why):
    found = host.parse_host("n1", answer)

    assert (found.certificates, found.certificates_error) == ((), why)


@pytest.mark.parametrize(("at", "ahead"), [(99.0, -1.0), (100.0, 0.0), (120.0, 0.0), (130.5, 10.5)])
def test_clock_is_compared_with_the_time_of_the_query(at, ahead):
    assert host.parse_clock("n1", f"@@clock\n {at}\n", (100.0, 120.0)) == ahead


@pytest.mark.parametrize("answer", ["", "@@clock\n \n", "@@clock\n noon\n"])
def test_unreadable_clock_is_an_error(answer):
    with pytest.raises(FactUnreadable, match="n1: date"):
        host.parse_clock("n1", answer, (0.0, 1.0))


def test_a_version_is_offered_only_with_all_of_its_packages():
    listed = MADISON + " kubeadm | 1.37.3-1.1 | x\n kubelet | 1.37.3-1.1 | x\n kubectl | 1.37.1-1.1 | x\n"

    found = packages.parse_available(f"@@update 0\n{listed}")

    assert [str(v) for v in found.versions] == ["v1.37.2"]
    assert {str(v): names for v, names in found.missing_packages.items()} == {
        "v1.37.3": ("kubectl",),
        "v1.37.1": ("kubeadm", "kubelet"),
    }


@pytest.mark.parametrize(
    ("named", "line", "why"),
    [
        ("", "1.37", ""),
        ("", "1.38", "/etc/apt/a.list names no minor version, and has no packages for 1.38: deb http://x/all ./"),
        (" 1.36", "1.38", "/etc/apt/a.list has no packages for 1.38: deb http://x/all ./"),
    ],
)
def test_a_repository_that_has_nothing_of_a_minor_is_named(named, line, why):
    asked = f"@@asked {line}\n@@source /etc/apt/a.list{named}\n deb http://x/all ./\n"

    found = packages.parse_available(f"@@update 0\n{MADISON}{asked}")

    assert (found.error, found.not_released) == (why, bool(why))


def test_a_source_that_is_disabled_is_named():
    found = packages.parse_available("@@update 0\n@@madison\n@@asked 1.37\n@@unused /etc/apt/sources.list.d/k.list\n")

    assert found.error == f"/etc/apt/sources.list.d/k.list {SWITCHED_OFF}"
    assert not found.not_released


NOT_THERE = (
    " Err:2 http://x  Release\n   404  Not Found [IP: 198.18.0.1 80]\n E: The repository 'http://x' does not have"
)


@pytest.mark.parametrize(
    ("said", "absent"),
    [
        (f"{NOT_THERE} a Release file.\n", True),
        (f"{NOT_THERE} a Release file.\n".replace("404  Not Found", "503  Service Unavailable"), False),
        (" Err:1 http://x InRelease\n   Could not connect to x:80\n W: Failed to fetch http://x/InRelease\n", False),
        (" E: The repository is not signed.\n", False),
        (" Hit:1 http://x\n", False),
    ],
)
def test_absent_repository_differs_from_an_unreachable_one(said, absent):
    assert packages.parse_available(f"@@update 100\n{said}@@madison\n").not_released is absent


@pytest.mark.parametrize("answer", ["", "@@update 0\n", MADISON])
def test_incomplete_answer_is_an_error(answer):
    with pytest.raises(FactUnreadable, match="repository"):
        packages.parse_available(answer)


def test_preflight_errors_come_with_any_other_failure():
    fatal = " \t[ERROR SystemVerification]: cgroups v1 support is deprecated\n"
    mild = " \t[WARNING ContainerRuntimeVersion]: update it\n"

    assert kubeadm.parse_preflight("@@preflight 0\n@@end\n done\n") == ((), "")
    assert kubeadm.parse_preflight(f"@@preflight 0\n{mild}@@end\n done\n") == (
        (PreflightError("ContainerRuntimeVersion", fatal=False, text="update it"),),
        "",
    )
    assert kubeadm.parse_preflight(f"@@preflight 1\n{mild}{fatal}@@end\n error: failed\n") == (
        (
            PreflightError("SystemVerification", fatal=True, text="cgroups v1 support is deprecated"),
            PreflightError("ContainerRuntimeVersion", fatal=False, text="update it"),
        ),
        "",
    )


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        ("@@failed\n E: Unable to locate package kubeadm\n", "E: Unable to locate package kubeadm"),
        ("@@preflight 1\n@@end\n error: no such config map\n", "error: no such config map"),
        ("@@preflight 1\n", kubeadm.NO_MESSAGE),
        ("", "no response"),
    ],
)
def test_checks_that_could_not_be_made_are_not_checks_that_passed(answer, why):
    assert kubeadm.parse_preflight(answer) == ((), why)


def test_long_failure_keeps_its_end():
    _, why = kubeadm.parse_preflight("@@failed\n " + "x" * 2000 + " the end\n")

    assert len(why) == 512
    assert why.endswith("the end")


def test_images_that_a_new_version_wants_are_those_that_its_kubeadm_names():
    answer = "@@images\n registry.k8s.io/etcd:3.7.0-0\n registry.k8s.io/pause:3.10.2\n@@preflight 0\n@@end\n"

    assert kubeadm.parse_required_images(answer) == ("registry.k8s.io/etcd:3.7.0-0", "registry.k8s.io/pause:3.10.2")
    assert kubeadm.parse_required_images("@@preflight 0\n") == ()
    assert (
        kubeadm.parse_image_list_error(answer)
        == kubeadm.parse_image_list_error("@@images 0\n@@images-error\n W1 x\n")
        == ""
    )
    assert kubeadm.parse_image_list_error("@@images 1\n@@images-error\n no such config map\n") == "no such config map"
    assert kubeadm.parse_image_list_error("@@images 1\n@@images-error\n") == kubeadm.NO_MESSAGE

"""Preflight checks of hosts."""

from dataclasses import replace

import pytest

from orchestrator.cluster.facts.host import Disk
from orchestrator.cluster.facts.kubeadm import Certificate, PreflightError
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.packages import SWITCHED_OFF, AvailablePackages, Package
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.errors import HostError
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.preflight import Finding, Severity
from tests.fakes.mentions import Mentions
from tests.fakes.situations import (
    DAY,
    NOW,
    V135,
    V136,
    V137,
    at,
    etcd,
    found,
    node,
    only,
    plane,
    situation,
    worker,
)  # fmt: skip

GONE = HostError("w9: no connection", remedy="see that it is up")


def test_unreachable_worker_blocks_only_its_own_upgrade():
    made = situation(plane(), worker("w1"))
    made = replace(made, nodes=(*made.nodes, node("w9")), unreachable={"w9": GONE})

    asked = only(replace(made, upgrading=("cp1", "w1", "w9")), "HostUnknown")
    left_out = only(made, "HostUnknown")

    assert (asked.severity, asked.where) == (Severity.FORBIDDEN, "w9")
    assert "no connection" in asked.text
    assert asked.remedy == Mentions("see that it is up", "--skip-node w9")
    assert (left_out.severity, left_out.remedy) == (Severity.WARNING, "see that it is up")
    assert only(replace(made, upgrading=("w9",)), "HostUnknown").remedy == "see that it is up"
    assert found(made, "KubeadmPreflight", "PackageVersion") == []


def test_unreachable_control_plane_node_blocks_every_upgrade():
    made = situation(plane("cp1"), worker("w1"), etcd=etcd(2))
    made = replace(made, nodes=(*made.nodes, node("cp2", roles=("control-plane",))), unreachable={"cp2": GONE})

    one = only(made, "HostUnknown")

    assert (one.severity, one.where) == (Severity.FORBIDDEN, "cp2")
    assert "--skip-node" not in one.remedy
    assert found(made, "SingleControlPlane") == []


def test_skew_policy_covers_unreachable_hosts():
    made = situation(plane(), worker("w1"))
    made = replace(made, nodes=(*made.nodes, node("w9", kubelet_version="v1.33.1")), unreachable={"w9": GONE})

    assert "v1.33.1" in only(made, "SkewOnTheWay").text
    unread = replace(made, nodes=(*made.nodes[:-1], node("w9", kubelet_version="?")))
    assert found(unread, "SkewOnTheWay") == []


def test_version_missing_on_a_node_blocks_the_upgrade():
    made = situation(plane(), worker("w1"), worker("w2"))
    available = {
        **made.available_packages,
        "w1": {"1.37": AvailablePackages({parse("v1.37.0"): "1.37.0-1.1"}, "")},
        "w2": {},
    }

    one = only(replace(made, available_packages=available), "PackageVersion")

    assert (one.severity, one.where) == (Severity.FORBIDDEN, "cluster")
    assert one.text == Mentions("v1.37.2", "w1", "v1.37.0", "w2")
    assert "/v1.37/" in one.remedy


def test_unusable_repository_is_reported_with_apts_error():
    made = situation()
    error = "W: GPG error: http://x InRelease: NO_PUBKEY 234654DA9A296436"
    available = {**made.available_packages, "w1": {"1.37": AvailablePackages({}, error)}}

    reported = found(replace(made, available_packages=available))

    assert [(f.check, f.severity, f.where) for f in reported] == [
        ("PackageVersion", Severity.FORBIDDEN, "cluster"),
        ("Repository", Severity.ERROR, "w1"),
    ]
    assert "w1" in reported[0].text
    assert error in reported[1].text


KEY = "/etc/apt/keyrings/kubernetes-apt-keyring.gpg"
MIRROR = "http://198.18.0.1:8089/core:/stable:/v1.37/deb/Release.key"


@pytest.mark.parametrize(
    ("sources", "path", "line"),
    [
        (None, KEY, f"curl -fsSL {MIRROR} | gpg --dearmor --yes -o {KEY}"),
        ((), "/k.asc", "curl -fsSL https://pkgs.k8s.io/core:/stable:/v1.37/deb/Release.key -o /k.asc"),
        (None, "/k.sources", MIRROR),
    ],
)
def test_expiring_key_is_reported_with_the_command_to_renew_it(sources, path, line):
    host = worker() if sources is None else worker(repository_files=sources)
    made = situation(plane(), host)

    def ending(days, error=""):
        available = {
            "1.37": AvailablePackages({V137: "1.37.2-1.1"}, error, key_expiry_by_file={path: NOW + days * DAY})
        }
        return replace(made, available_packages={**made.available_packages, "w1": available})

    told = only(ending(5), "RepositoryKey")

    assert (told.severity, told.text) == (Severity.WARNING, Mentions("5 days", path))
    assert line in told.remedy
    assert found(ending(31), "RepositoryKey") == found(ending(-1), "RepositoryKey") == []
    assert line in only(ending(-1, "W: GPG error: EXPKEYSIG 234654DA9A296436"), "Repository").remedy


@pytest.mark.parametrize(
    ("why", "absent", "remedy"),
    [("names no minor", True, "add 1.37"), (SWITCHED_OFF, False, "enable")],
)
def test_a_repository_that_offers_nothing_has_a_remedy_of_its_own(why, absent, remedy):
    made = situation()
    available = {
        **made.available_packages,
        "w1": {"1.37": AvailablePackages({}, f"/etc/apt/a.list {why}", not_released=absent)},
    }

    one = only(replace(made, available_packages=available), "Repository")

    assert f"/etc/apt/a.list {why}" in one.text
    assert one.remedy.startswith(remedy)


def test_a_version_without_one_of_its_packages_is_not_offered():
    made = situation()
    available = {
        **made.available_packages,
        "w1": {"1.37": AvailablePackages({}, "", missing_packages={V137: ("kubelet", "kubectl")})},
    }

    one = only(replace(made, available_packages=available), "PackageVersion")

    assert one.text == Mentions("w1", "kubelet", "kubectl")


@pytest.mark.parametrize(
    ("available", "told"),
    [
        (AvailablePackages({}, "W: Failed to fetch"), True),
        (AvailablePackages({}, "E: … does not have a Release file.", not_released=True), False),
        (AvailablePackages({}, ""), False),
        (None, True),
    ],
)
@pytest.mark.parametrize(("to", "severity"), [((), Severity.ERROR), ((V137,), Severity.WARNING)])
def test_unreachable_repository_of_the_next_version_is_reported(available, told, to, severity):
    made = situation(plane(), worker(), to=to, missing_minor="1.38")
    mine = {
        "cp1": {"1.38": AvailablePackages({}, "", not_released=True)},
        "w1": {"1.38": available} if available else {},
    }
    both = {name: {**minors, **mine[name]} for name, minors in made.available_packages.items()}

    reported = found(replace(made, available_packages=both), "Repository")

    assert [(f.where, f.severity) for f in reported] == ([("w1", severity)] if told else [])
    assert all("1.38" in f.text for f in reported)


def test_workers_need_only_the_versions_that_they_get():
    made = situation(*(at(h, V135) for h in (plane(), worker())), to=(V136, V137))
    available = {**made.available_packages, "w1": {"1.37": made.available_packages["w1"]["1.37"]}}
    lazy = (Stage(V136, workers=False), Stage(V137, workers=True))

    assert "v1.36.3" in only(replace(made, available_packages=available), "PackageVersion").text
    assert found(replace(made, available_packages=available, hops=lazy), "PackageVersion") == []


@pytest.mark.parametrize(
    ("changes", "check", "text"),
    [
        ({"half_installed_packages": "half configured:\n kubelet"}, "UnfinishedPackages", "half configured:"),
        (
            {
                "packages": {
                    n: Package(n, "1.36.3-1.1", held=False, fully_installed=n != "kubelet")
                    for n in ("kubeadm", "kubelet")
                }
            },
            "UnfinishedPackages",
            "kubelet",
        ),
        ({"packages": {}}, "NotPackaged", "kubeadm and kubelet"),
        (
            {"shadowing_binaries": {"kubeadm": "/usr/local/bin/kubeadm"}},
            "NotPackaged",
            "/usr/local/bin/kubeadm",
        ),
    ],
)
def test_packages_that_cannot_be_installed_now_are_an_error(changes, check, text):
    one = only(situation(plane(), worker(**changes)), check)

    assert (one.severity, one.where) == (Severity.ERROR, "w1")
    assert text in one.text


def test_readiness_findings_are_included_without_duplicates():
    ready = tuple(Finding(check, Severity.ERROR, "w1", "why", "do") for check in ("SwapReturns", "UnfinishedPackages"))
    made = replace(situation(plane(), worker(half_installed_packages="x")), survey_findings=ready)

    assert only(made, "SwapReturns") == ready[0]
    assert "dpkg" in only(made, "UnfinishedPackages").text


def test_held_packages_are_a_note():
    free = {n: Package(n, "1.36.3-1.1", held=False, fully_installed=True) for n in ("kubeadm", "kubelet")}

    assert [f.where for f in found(situation(plane(), worker(packages=free)), "HeldPackages")] == ["cp1"]


MB = 1_000_000


@pytest.mark.parametrize(
    ("disks", "etcd_mb", "hops", "text"),
    [
        ({"/": ("/", 1300)}, 100, 1, ""),
        ({"/": ("/", 1299)}, 100, 1, Mentions("/ ", "1.3 GB")),
        ({"/": ("/", 1300)}, 100, 2, Mentions("1.3 GB", "1.4 GB")),
        ({"/": ("/", 800), "/var/cache/apt/archives": ("/var", 500)}, 100, 1, ""),
        ({"/": ("/", 800), "/var/cache/apt/archives": ("/var", 90)}, 100, 1, Mentions("/var", "90 MB", "500 MB")),
        (
            {"/": ("/", 5000), "/var/cache/apt/archives": ("/", 5000), "/etc/kubernetes": ("/etc", 250)},
            100,
            1,
            Mentions("/etc ", "250 MB", "300 MB", "/etc/kubernetes/tmp"),
        ),
        (
            {"/": ("/", 5000), "/etc/kubernetes": ("/", 5000), "/etc/kubernetes/tmp": ("/copies", 250)},
            100,
            1,
            Mentions("/copies", "250 MB", "300 MB"),
        ),
        ({}, 0, 1, Mentions("0 kB", "1.2 GB")),
    ],
)
def test_disk_space_is_checked_per_file_system(disks, etcd_mb, hops, text):
    host = plane(
        disks={path: Disk(mount, 10**12, free * MB) for path, (mount, free) in disks.items()},
        sizes_bytes={"/var/lib/etcd": etcd_mb * MB},
    )
    made = situation(host, to=(V136, V137)[-hops:])

    reported = found(made, "DiskSpace")

    assert [f.severity for f in reported] == ([Severity.ERROR] if text else [])
    assert all(f.text == text for f in reported)


def test_a_worker_needs_no_room_for_copies_of_etcd():
    disks = {"/": Disk("/", 10**12, 500 * MB), "/var/cache/apt/archives": Disk("/var", 10**12, 500 * MB)}

    assert found(situation(plane(), worker(disks=disks)), "DiskSpace") == []


def test_kubeadms_findings_keep_their_names():
    fatal = PreflightError("SystemVerification", fatal=True, text="cgroups v1")
    mild = PreflightError("ContainerRuntimeVersion", fatal=False, text="update it")
    made = situation(kubeadm_checks={"cp1": ((fatal, mild), ""), "w1": ((), "E: no package")})

    reported = found(made)

    assert [(f.check, f.severity, f.where) for f in reported] == [
        ("SystemVerification", Severity.ERROR, "cp1"),
        ("KubeadmPreflight", Severity.ERROR, "w1"),
        ("ContainerRuntimeVersion", Severity.WARNING, "cp1"),
    ]
    assert "E: no package" in reported[1].text
    assert only(situation(kubeadm_checks={"cp1": ((), "")}), "KubeadmPreflight").where == "w1"


def test_system_verification_is_a_note_in_a_container():
    failed = PreflightError("SystemVerification", fatal=True, text="failed to parse kernel config")
    made = situation(plane(layout=HostLayout(container=True)), kubeadm_checks={"cp1": ((failed,), "")})

    assert only(made, "SystemVerification").severity is Severity.NOTE


def test_stray_manifest_is_reported_with_the_command_to_move_it():
    copy = "/etc/kubernetes/manifests/etcd.yaml.backup"

    one = only(situation(plane(stray_manifests=(copy,)), worker()), "StrayManifest")

    assert (one.severity, one.where) == (Severity.ERROR, "cp1")
    assert copy in one.text
    assert f"mv '{copy}' /etc/kubernetes/" in one.remedy


def test_unreadable_certificates_are_an_error():
    one = only(situation(plane(certificates=(), certificates_error="no such file"), worker()), "CertificatesUnread")

    assert (one.severity, one.where) == (Severity.ERROR, "cp1")
    assert "no such file" in one.text


def test_expiring_certificates_are_reported_without_renewal():
    certificate = Certificate("apiserver", NOW + 5 * DAY, is_ca=False, external=False)
    made = situation(plane(certificates=(certificate,)), worker(), renews_certificates=False)

    assert "apiserver" in only(made, "CertificateEnds").text


def test_certificates_are_not_renewed_on_an_already_upgraded_node():
    certificate = Certificate("etcd-server", NOW + 3 * DAY, is_ca=False, external=False)
    ahead = at(plane(certificates=(certificate,)), V137)

    assert "etcd-server" in only(situation(ahead, worker()), "CertificateEnds").text


@pytest.mark.parametrize(
    ("days", "is_ca", "external", "upgrading", "check", "severity"),
    [
        (-3, False, False, True, "CertificateEnded", Severity.FORBIDDEN),
        (-3, False, True, True, "CertificateEnded", Severity.FORBIDDEN),
        (5, False, False, True, "", None),
        (5, False, False, False, "CertificateEnds", Severity.WARNING),
        (5, False, True, True, "CertificateEnds", Severity.WARNING),
        (31, False, True, True, "", None),
        (31, False, False, False, "", None),
        (-3, True, False, True, "AuthorityEnded", Severity.FORBIDDEN),
        (300, True, False, True, "AuthorityEnds", Severity.WARNING),
        (400, True, False, True, "", None),
    ],
)
def test_expiring_and_expired_certificates(days, is_ca, external, upgrading, check, severity):
    certificate = Certificate("x", NOW + days * DAY, is_ca, external)
    made = situation(plane(certificates=(certificate,)), worker(), upgrading=("cp1", "w1") if upgrading else ("w1",))

    reported = [f for f in all_checks.findings(made) if f.check.startswith(("Certificate", "Authority"))]

    assert [(f.check, f.severity) for f in reported] == ([(check, severity)] if check else [])
    assert all(f"{abs(days)} days" in f.text for f in reported)


@pytest.mark.parametrize(
    ("offsets", "told"),
    [
        ((), {}),
        ((0, 0.6, 1.0), {}),
        ((0, 0, 2.9), {}),
        ((0, 0, 3.1), {"h2": Severity.WARNING}),
        ((0, 0, -9), {"h2": Severity.WARNING}),
        ((0, 0, 11), {"h2": Severity.ERROR}),
        ((0, 0, -3600), {"h2": Severity.ERROR}),
        ((0, 100), {"h1": Severity.ERROR}),
        ((100, 100), {"cluster": Severity.ERROR}),
        ((-5, -5, -5), {"cluster": Severity.WARNING}),
        ((-5, -5, -105), {"cluster": Severity.WARNING, "h2": Severity.ERROR}),
    ],
)
def test_clocks_are_compared_with_the_median(offsets, told):
    hosts = [worker(f"h{i}") for i, _ in enumerate(offsets)] or [worker("h0")]
    clocks = {f"h{i}": float(off) for i, off in enumerate(offsets)}

    reported = found(situation(*hosts, etcd=EtcdFacts(), clocks=clocks), "ClockSkew")

    assert {f.where: f.severity for f in reported} == told


def test_clock_skew_is_reported_with_its_direction():
    ahead = only(situation(plane(), worker(), clocks={"cp1": 0.0, "w1": 60.0}), "ClockSkew")
    here = only(situation(plane(), worker(), clocks={"cp1": 20.0, "w1": 20.0}), "ClockSkew")

    assert ahead.text == Mentions("1m", "ahead")
    assert here.text == Mentions("20s", "behind")


def test_images_that_are_not_on_a_control_plane_yet_are_named():
    here = plane("cp1", images=frozenset({"registry.k8s.io/etcd:3.7.0-0"}))
    wanted = {"cp1": ("registry.k8s.io/etcd:3.7.0-0", "registry.k8s.io/pause:3.10.2")}

    finding = only(situation(here, worker(), needed_images=wanted), "ImagesToPull")
    assert finding.where == "cp1"
    assert "pause:3.10.2" in finding.text
    assert "etcd" not in finding.text
    assert found(situation(here, worker(), needed_images={"cp1": wanted["cp1"][:1]}), "ImagesToPull") == []


def test_images_of_later_versions_are_reported_as_unknown():
    made = situation(*(at(h, V135) for h in (plane(), worker())), to=(V136, V137), needed_images={"cp1": ("pause:9",)})

    assert "v1.37.2" in only(made, "ImagesToPull").text


def test_images_that_cannot_be_listed_are_an_error():
    one = only(situation(unlisted_images={"cp1": "no configuration"}), "ImagesUnknown")

    assert (one.severity, one.where) == (Severity.ERROR, "cp1")
    assert "no configuration" in one.text


@pytest.mark.parametrize(("image", "told"), [("new:1", True), ("registry.k8s.io/pause:3.10.1", False)])
def test_images_to_pull_need_room_where_they_are_kept(image, told):
    host = plane(images=frozenset({"registry.k8s.io/pause:3.10.1"}))
    disks = {**host.disks, "/var/lib/containerd": Disk("/images", 10**12, 900 * MB)}
    made = situation(replace(host, disks=disks), worker(), needed_images={"cp1": (image,)})

    reported = found(made, "DiskSpace")

    assert [f.text for f in reported] == ([Mentions("/images", "900 MB", "1.0 GB")] if told else [])


def test_trial_warns_about_etcd_certificates_because_it_does_not_renew_them():
    names = ("apiserver-etcd-client", "etcd-server")
    soon = tuple(Certificate(name, NOW + 5 * DAY, is_ca=False, external=False) for name in names)
    made = situation(plane(certificates=soon), worker())

    assert found(made, "CertificateEnds") == []
    assert "etcd-server" in only(replace(made, skips_etcd=True), "CertificateEnds").text


@pytest.mark.parametrize(("importing", "nodes"), [((), ["cp1", "cp1"]), (("w1",), ["cp1", "cp1", "w1"])])
def test_missing_binaries_block_the_upgrade_only_where_needed(importing, nodes):
    missing = frozenset({"ctr", "kubectl"})
    made = situation(
        plane(missing_binaries=missing), worker(missing_binaries=missing), nodes_importing_images=frozenset(importing)
    )

    assert [(f.where, f.severity) for f in found(made, "MissingBinary")] == [(n, Severity.FORBIDDEN) for n in nodes]


def test_health_check_that_fails_already_is_an_error():
    finding = only(situation(failing_gates={"cp1": ("kube-scheduler is not running",)}), "HealthCheck")

    assert (finding.where, finding.severity) == ("cp1", Severity.ERROR)

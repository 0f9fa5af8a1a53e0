"""What the script of `READINESS` finds on a host, with fake commands."""

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.nodes.updates.readiness import READINESS, automatic_updates
from tests.fakes.shellhost import ShellHost

NETPLAN = "/usr/libexec/netplan"


@pytest.fixture
def host(tmp_path):
    made = ShellHost(tmp_path, "apt-get", "dpkg", "dpkg-query", "systemctl")
    made.write("/etc/os-release", "ID=debian\n")
    made.path("/usr/lib/systemd/system-generators").mkdir(parents=True)
    made.path("/usr/lib/systemd/system-generators/netplan").symlink_to(f"{NETPLAN}/generate")
    return made


def answer(host):
    return sections(host.do(READINESS.script))


def test_settings_that_netplan_rejects_are_reported(host):
    host.program(f"{NETPLAN}/generate", "echo 'a.yaml:3: unknown key' >&2; exit 1")

    found = answer(host)

    assert "a.yaml:3: unknown key\t" in found.text("broken")
    assert found.text("broken").endswith(": netplan generate")


def test_the_generator_of_a_newer_netplan_is_left_to_systemd(host):
    host.program(f"{NETPLAN}/generate", "echo 'assertion failed' >&2; exit 134")
    host.program(f"{NETPLAN}/configure")

    found = answer(host)

    assert "the network" not in found.text("broken")


@pytest.mark.parametrize(
    "entry",
    ["UUID=gone none swap sw", "/dev/gone swap swap defaults", "/dev/gone / ext4 defaults"],
)
def test_a_host_boots_without_its_swap_and_whatever_fstab_says_of_its_root(host, entry):
    source, target, _, options = entry.split()
    host.write("/fstab", f"{source} {target} {options}\n/dev/lost /srv defaults\n")
    host.program("findmnt", "case $* in *OPTIONS*) cat /fstab ;; esac")

    found = answer(host)

    assert found.text("absent") == "/dev/lost /srv"


def test_packages_that_work_as_they_are_do_not_count_as_unfinished(host):
    audit = (
        "The following packages are only half configured, probably due to problems\n"
        "configuring them the first time:\n curl                 transfers data\n\n"
        "The following packages are missing the md5sums control file in the\n"
        "database, they need to be reinstalled:\n libjson0:amd64       JSON manipulation library\n\n"
        "The following packages have an unknown foreign architecture, which will\n"
        "cause dependency issues on front-ends:\n libc6:i386           GNU C Library\n\n"
    )
    host.write("/audit", audit)
    host.program("dpkg", "cat /audit")

    found = answer(host)

    assert "curl" in found.text("unfinished")
    assert "libjson0" not in found.text("unfinished")
    assert "libc6" not in found.text("unfinished")


@pytest.mark.parametrize(("family", "remedy"), [("apt", "apt-get install"), ("dnf", "dnf install")])
def test_hint_for_a_different_kubelet_uses_the_hosts_package_manager(host, family, remedy):
    if family == "dnf":
        host.path("/usr/bin/apt-get").unlink()
        host.write("/etc/os-release", 'ID=rocky\nID_LIKE="rhel centos fedora"\n')
        host.program("dnf")
        host.program("rpm")
    host.program("/old/kubelet", "echo Kubernetes v1.30.0")
    host.write("/usr/bin/kubelet", "echo Kubernetes v1.31.0\n", 0o755)  # `#!` would make it a wrapper
    process = host.start("/old/kubelet")
    unit = f"Id=kubelet.service\nActiveState=active\nMainPID={process}\nExecStart={{ path=/usr/bin/kubelet ;\n"
    host.program("systemctl", f"case $* in *--all*) echo '{unit}' ;; esac")

    found = answer(host)

    assert "v1.31.0" in found.text("temporary")
    assert f"\t{remedy} " in found.text("temporary")


@pytest.mark.parametrize(
    ("interval", "applies", "timers"),
    [(0, "no", []), (1, "no", ["apt-daily-upgrade.timer"]), (0, "yes", ["dnf-automatic.timer"])],
)
def test_timer_only_counts_if_it_installs_updates(tmp_path, interval, applies, timers):
    host = ShellHost(tmp_path, "unattended-upgrade")
    host.program("apt-config", f"""case $2 in *::Unattended-Upgrade) echo "$2" '"{interval}";' ;; esac""")
    host.program("systemctl", "case $3 in apt-daily-upgrade.timer | dnf-automatic.timer) ;; *) exit 3 ;; esac")
    host.write("/etc/dnf/automatic.conf", f"apply_updates = {applies}\n")

    found = automatic_updates({"n1": host.ask("n1", READINESS)})

    assert [finding.remedy.partition("--now ")[2] for finding in found] == timers


@pytest.fixture
def flannel_host(host):
    """Somebody has loaded br_netfilter by hand, as in flannel-io/flannel#2166."""
    host.write("/run/flannel/subnet.env")
    host.write("/sys/module/br_netfilter/initstate", "live\n")
    host.write("/etc/modules", "# br_netfilter\n")
    host.path("/etc/modules-load.d").mkdir()
    return host


def test_the_fix_for_flannels_module_ends_the_warning(flannel_host):
    problem, fix = answer(flannel_host).text("temporary").split("\t")

    flannel_host.do(fix)

    assert "br_netfilter" in problem
    assert answer(flannel_host).text("temporary") == ""


@pytest.mark.parametrize("absent", ["/run/flannel/subnet.env", "/sys/module/br_netfilter/initstate"])
def test_no_warning_without_flannel_or_with_a_built_in_module(flannel_host, absent):
    flannel_host.path(absent).unlink()

    assert answer(flannel_host).text("temporary") == ""

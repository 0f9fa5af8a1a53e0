"""A fresh host gets the cluster's settings, whatever its previous state."""

import tomllib

import pytest

from orchestrator.maintenance.nodes.membership.add.steps import PREPARE, SETTINGS, UNDO
from orchestrator.shell import command_line, invocation
from tests.fakes.shellhost import ShellHost, real

pytestmark = pytest.mark.slow

#: Kubernetes as the host's own apt sources offer it.
OFFERED = "kubeadm | 1.36.3-1.1 | https://pkgs.example/v1.36/deb ./ Packages\n"
DOCKER = "https://download.docker.com/linux/debian"
#: Reads settings up to its own version. containerd 1.6 ignores newer ones, as it seems.
CONTAINERD = """
case "$*" in
  "config default") echo "version = FORMAT" ;;
  "config dump" | *"containerd/config.toml config dump") cat /dump ;;
  *" config dump") [ FORMAT = 2 ] || ! grep -q "version = 1" "$2" ;;
esac
"""
DUMP = """version = 3
    sandboxer = 'podsandbox'
    [plugins.'io.containerd.cri.v1.images'.pinned_images]
      sandbox = 'mirror.example/pause:3.10'
      config_path = ''
      config_path = '/etc/containerd/certs.d'
      bin_dir = ''
      bin_dirs = ['/usr/lib/cni']
"""
MIRROR = "[plugins]\n# a mirror\n"


def containerd(host, format_of_settings):
    host.program("containerd", CONTAINERD.replace("FORMAT", str(format_of_settings)))


@pytest.fixture
def plane(tmp_path):
    """A control plane with a runtime of Docker's."""
    made = ShellHost(tmp_path / "plane")
    containerd(made, 3)
    made.write("/dump", DUMP)
    made.write("/etc/os-release", "ID=debian\nVERSION_CODENAME=bookworm\n")
    made.write("/proc/sys/net/ipv4/ip_forward", "1\n")
    made.program("dpkg-query", 'case "$2" in */containerd) echo "containerd.io: $2" ;; *) exit 1 ;; esac')
    made.program("dpkg", "echo amd64")
    made.program("apt-get")
    made.program("apt-cache", f'[ "$2" != containerd.io ] || echo "$2 | 2.2.1-1 | {DOCKER} bookworm/stable Packages"')
    return made


@pytest.fixture
def host(tmp_path):
    """A bare host that a run has claimed. Its apt offers Kubernetes, and the distribution's containerd."""
    made = ShellHost(tmp_path / "host")
    for name in ("apt-get", "apt-mark", "dpkg", "dpkg-query", "modprobe", "sync", "swapon", "swapoff", "systemctl"):
        made.program(name)
    made.program("apt-cache", 'cat "/offered/$2"')
    made.program("ctr", 'echo "io.containerd.grpc.v1  cri  linux/amd64  ok"')
    made.program("/usr/lib/systemd/systemd-sysctl")
    made.write("/offered/kubeadm", OFFERED)
    made.write("/etc/os-release", "ID=ubuntu\nVERSION_CODENAME=noble\n")
    made.write("/proc/filesystems", "nodev overlay\n")
    made.write("/proc/swaps", "Filename Type Size\n")
    made.write("/proc/sys/net/ipv4/ip_forward", "0\n")
    for name in ("own", "files", "packages", "settings", "there", "held"):
        made.write(f"/var/lib/orchestrator/add-1/added/{name}")
    containerd(made, 3)
    return made


@pytest.fixture
def prepare(plane, host):
    """Carry the settings of the control plane to the host, and use them there."""

    def prepare(*traits, check=True):
        archive = host.path("/var/lib/orchestrator/add-1/added/cluster.tar")
        archive.write_bytes(plane.execute(command_line(SETTINGS, ["1.36", *traits])).stdout)
        done = host.execute(invocation(PREPARE, plan="add-1", version="1.36.3-*"))
        assert done.returncode == 0 or not check, (done.stdout + done.stderr).decode()
        return done

    return prepare


# ---- the container runtime --------------------------------------------------------------------------------------


@pytest.mark.parametrize(("settings", "reads"), [(2, 2), (2, 3), (3, 3), (3, 4)])
def test_a_runtime_that_can_read_the_settings_of_the_cluster_gets_them_as_they_are(
    plane, host, prepare, settings, reads
):
    plane.write("/etc/containerd/config.toml", f"version = {settings}\n{MIRROR}")
    plane.write("/etc/containerd/certs.d/mirror.example/hosts.toml", "a mirror")
    containerd(host, reads)

    prepare()

    assert host.read("/etc/containerd/config.toml") == f"version = {settings}\n{MIRROR}"
    assert host.read("/etc/containerd/certs.d/mirror.example/hosts.toml") == "a mirror"


@pytest.mark.lab_full
@pytest.mark.parametrize(("settings", "reads"), [(3, 2), (4, 3), (1, 3), (None, 2), (None, 3)])
def test_other_runtimes_get_only_the_essential_settings(plane, host, prepare, settings, reads):
    if settings:
        plane.write("/etc/containerd/config.toml", f"version = {settings}\n")
    host.write("/etc/containerd/config.toml", 'disabled_plugins = ["cri"]\n')  # as Docker's package has it
    containerd(host, reads)

    prepare()

    written = tomllib.loads(host.read("/etc/containerd/config.toml"))
    cri = written["plugins"]["io.containerd.grpc.v1.cri"]
    assert written["version"] == 2
    assert "disabled_plugins" not in written
    assert cri["sandbox_image"] == "mirror.example/pause:3.10"
    assert cri["registry"]["config_path"] == "/etc/containerd/certs.d"
    assert cri["cni"]["bin_dir"] == "/usr/lib/cni"
    assert cri["containerd"]["runtimes"]["runc"]["options"]["SystemdCgroup"] is True


def test_settings_behind_a_symlink_are_copied_and_stay_on_the_control_plane_node(plane, host, prepare):
    settings = plane.write("/data/containerd/config.toml", f"version = 2\n{MIRROR}")
    plane.write("/data/containerd/certs.d/mirror.example/hosts.toml", "a mirror")
    plane.path("/etc/containerd").symlink_to("/data/containerd")

    prepare()

    assert settings.read_text() == host.read("/etc/containerd/config.toml") == f"version = 2\n{MIRROR}"
    assert host.read("/etc/containerd/certs.d/mirror.example/hosts.toml") == "a mirror"


def test_settings_come_from_the_file_that_the_control_plane_nodes_runtime_reads(plane, host, prepare):
    plane.write("/etc/containerd/config.toml", "version = 2\n# not in use\n")
    used = plane.write("/usr/share/containerd/config.toml", f"version = 2\n{MIRROR}")
    plane.environment["ORCHESTRATOR_HOST_CONTAINERD_CONFIG"] = "/usr/share/containerd/config.toml"

    prepare()

    assert host.read("/etc/containerd/config.toml") == used.read_text()


@pytest.mark.lab_full
@pytest.mark.parametrize(("flags", "redirected"), [(" --config ${CONTAINERD_CONFIG}", True), ("", False)])
def test_runtime_is_pointed_to_the_new_settings_if_its_unit_names_another_file(host, prepare, flags, redirected):
    shown = f"{{ path=/usr/bin/containerd ; argv[]=/usr/bin/containerd{flags} ; ignore_errors=no ; pid=0 }}"
    host.program("systemctl", f"[ \"$1\" != show ] || echo '{shown}'")
    drop_ins = host.path("/etc/systemd/system/containerd.service.d")

    prepare()
    commands = [file.read_text().splitlines()[-1] for file in drop_ins.glob("*")]
    host.do(UNDO, "add-1")

    expected = ["ExecStart=/usr/bin/containerd --config /etc/containerd/config.toml"] if redirected else []
    assert commands == expected
    assert not drop_ins.exists()


def test_the_runtime_has_the_cgroup_driver_of_the_kubelets(host, prepare):
    prepare("cgroupfs")

    assert "SystemdCgroup = false" in host.read("/etc/containerd/config.toml")


def test_runtime_gets_the_clusters_proxy_and_undo_removes_it(plane, host, prepare):
    drop_in = "/etc/systemd/system/containerd.service.d/proxy.conf"
    plane.write(drop_in, "[Service]\nEnvironment=HTTPS_PROXY=http://proxy.example:3128\n")

    prepare()
    assert host.read(drop_in) == plane.read(drop_in)
    host.do(UNDO, "add-1")

    assert not host.path(drop_in).parent.exists()


@pytest.mark.parametrize(("link", "target"), [("/opt/cni/bin", "/usr/lib/cni"), ("/usr/lib/cni", "/opt/cni/bin")])
def test_directories_of_network_plugins_are_linked_as_on_the_control_plane_node(plane, host, prepare, link, target):
    plane.write(f"{target}/loopback")
    plane.path(link).parent.mkdir(parents=True, exist_ok=True)
    plane.path(link).symlink_to(target)

    prepare()
    assert str(host.path(link).readlink()) == target
    host.do(UNDO, "add-1")

    assert not host.path(link).is_symlink()


def test_host_keeps_its_own_directory_of_network_plugins(plane, host, prepare):
    plane.path("/usr/lib/cni").symlink_to("/opt")
    host.write("/usr/lib/cni/bridge", "own")

    prepare()

    assert host.read("/usr/lib/cni/bridge") == "own"


def test_host_trusts_the_sites_cas(plane, host, prepare):
    authority = "/usr/local/share/ca-certificates/site.crt"
    plane.write(authority, "of the registry")
    host.program("update-ca-certificates", "cat /usr/local/share/ca-certificates/* >> /trusted; echo / >> /trusted")

    prepare()
    host.run(UNDO, "add-1")

    assert host.read("/trusted") == "of the registry/\n/\n"


def test_dpkg_finds_no_settings_that_it_would_ask_about(plane, host, prepare):
    plane.write("/etc/containerd/config.toml", "version = 2\n")
    host.program("apt-get", 'case "$*" in *force-confold*) ls /etc/containerd > /seen || true ;; esac')

    prepare()

    assert host.read("/seen") == ""
    assert host.path("/etc/containerd/config.toml").exists()


def test_runtime_without_cri_is_an_error(host, prepare):
    host.program("ctr", 'echo "io.containerd.grpc.v1  cri  linux/amd64  skip"')
    host.program("sleep")

    done = prepare(check=False)

    assert done.returncode == 6
    assert b"journalctl -u containerd" in done.stderr


# ---- packages ---------------------------------------------------------------------------------------------------


@pytest.fixture
def without_runtime(host):
    """A host whose containerd comes with the installation."""
    host.path("/bin/containerd").rename(host.path("/containerd"))
    host.program("apt-get", 'echo "$@" >> /apt; case "$*" in *force-confold*) cp /containerd /bin/ ;; esac')
    return host


def test_the_runtime_comes_from_the_source_of_the_cluster_for_the_hosts_own_release(plane, without_runtime, prepare):
    host = without_runtime
    plane.write("/etc/apt/keyrings/docker.asc", "a key")
    line = f"deb [arch={{}} signed-by=/etc/apt/keyrings/docker.asc] {DOCKER} {{}} stable\n"
    plane.write("/etc/apt/sources.list.d/docker.list", line.format("amd64", "bookworm"))
    host.program("dpkg", '[ "$1" != --print-architecture ] || echo arm64')
    host.program("apt-cache", 'cat "/offered/$2"; ! grep -qs noble /etc/apt/sources.list.d/* || echo "| 2.2 |"')

    prepare()

    written = host.read("/etc/apt/sources.list.d/containerd.list")
    assert written.strip() == line.format("arm64", "noble").strip().replace("/debian", "/ubuntu")
    assert " containerd.io kubeadm=1.36.3-*" in host.read("/apt")


def test_without_that_source_the_distributions_runtime_is_installed(without_runtime, prepare):
    prepare()

    assert " containerd kubeadm=1.36.3-*" in without_runtime.read("/apt")


def test_a_runtime_that_is_too_old_is_refused_before_anything_is_installed(without_runtime, prepare):
    simulated = 'echo "$@" >> /apt; case "$*" in *--simulate*) echo "Inst containerd (1.4.13~ds1 Debian:11)" ;; esac'
    without_runtime.program("apt-get", simulated)
    without_runtime.program("dpkg", f'[ "$1" != --compare-versions ] || exec {real("dpkg")} "$@"')

    done = prepare(check=False)

    assert done.returncode == 6
    assert b"containerd 1.4.13~ds1" in done.stderr
    assert "force-confold" not in without_runtime.read("/apt")


def test_source_without_signed_by_brings_all_trusted_keys_except_the_distributions(plane, host, prepare):
    plane.write("/etc/apt/sources.list.d/kubernetes.list", "deb https://mirror.example/core:/stable:/v1.36/deb/ /\n")
    for name in ("mirror.gpg", "debian.gpg", "both.gpg"):
        plane.write(f"/etc/apt/trusted.gpg.d/{name}", "of the cluster")
    plane.program("dpkg-query", 'case "$2" in */debian.gpg) echo debian-archive-keyring ;; *) exit 1 ;; esac')
    host.write("/etc/apt/trusted.gpg.d/both.gpg", "of the host")
    host.path("/offered/kubeadm").unlink()

    prepare()

    keys = {file.name: file.read_text() for file in host.path("/etc/apt/trusted.gpg.d").iterdir()}
    assert keys == {"mirror.gpg": "of the cluster", "both.gpg": "of the host"}
    assert "mirror.example" in host.read("/etc/apt/sources.list.d/kubernetes.list")


def test_an_apt_source_with_a_password_stays_as_private_as_it_was(plane, host, prepare):
    source = "/etc/apt/sources.list.d/kubernetes.list"
    plane.write(source, "deb https://ann:secret@apt.example.org/core:/stable:/v1.36/deb/ /\n").chmod(0o600)
    host.path("/offered/kubeadm").unlink()

    prepare()

    assert "secret" in host.read(source)
    assert host.path(source).stat().st_mode & 0o777 == 0o600


def test_rpms_are_installed_with_dnf_and_undo_removes_only_the_new_ones(host, prepare):
    host.path("/bin/apt-get").unlink()
    host.write("/etc/os-release", 'ID=rocky\nID_LIKE="rhel centos fedora"\n')
    host.write("/etc/yum.repos.d/kubernetes.repo", "[kubernetes]\nbaseurl=https://a/core:/stable:/v1.36/rpm/\n")
    host.path("/var/cache/dnf").mkdir(parents=True)
    host.write("/rpms", "bash 5\n")
    host.program("rpm", '[ "$1" != -qa ] || cat /rpms')
    host.program("dnf", 'case "$*" in *repoquery*) echo kubeadm ;; *" install "*) echo kubelet 1 >> /rpms ;; esac')

    prepare()
    host.do(UNDO, "add-1")

    assert any(" install " in call and "kubelet-1.36.3" in call for call in host.calls("dnf"))
    assert [call for call in host.calls("rpm") if "--erase" in call] == ["rpm --erase kubelet"]


# ---- after the next boot ----------------------------------------------------------------------------------------


def test_swap_stays_off_after_a_reboot_and_undo_turns_it_on(host, prepare):
    host.write("/proc/swaps", "Filename Type Size\n/dev/sda3 partition 9\n")
    host.write("/etc/systemd/system/zramswap.service", "a unit")
    host.program("systemctl", 'case "$*" in list-unit-files*) echo "zramswap.service enabled enabled" ;; esac')
    host.program("swapon", 'echo "$@" > /on')

    prepare()
    masked = [host.path(f"/etc/systemd/system/{name}") for name in ("swap.target", "zramswap.service")]
    written = [(file.is_symlink(), file.read_text()) for file in masked]
    host.do(UNDO, "add-1")

    assert written == [(False, ""), (False, "")]  # a link to /dev/null would be followed by whoever copies back
    assert not host.path("/etc/systemd/system/swap.target").exists()
    assert host.read("/etc/systemd/system/zramswap.service") == "a unit"
    assert host.read("/on") == "/dev/sda3\n"


def test_swap_stays_if_the_kubelets_of_the_cluster_allow_it(host, prepare):
    prepare("swap")

    assert not host.path("/etc/systemd/system/swap.target").exists()


def test_kernel_settings_override_sysctl_conf(host, prepare):
    host.write("/etc/sysctl.d/99-sysctl.conf", "net.ipv4.ip_forward = 0\n")

    prepare()

    last = max(host.path("/etc/sysctl.d").iterdir(), key=lambda file: file.name)
    assert last.read_text() == "net/ipv4/ip_forward = 1\n"


def test_a_kernel_that_cannot_load_its_modules_any_more_is_refused_before_anything_is_installed(plane, host, prepare):
    plane.write("/proc/sys/net/bridge/bridge-nf-call-iptables", "1\n")

    done = prepare(check=False)

    assert done.returncode == 6
    assert b"br_netfilter" in done.stderr


@pytest.mark.parametrize(
    ("installed", "remedy"), [("kernel-core-6.12", b"dnf install kernel-modules-extra-6.12;"), ("none", b"reboot;")]
)
def test_rhel_without_br_netfilter_gets_a_hint_for_its_running_kernel(plane, host, prepare, installed, remedy):
    plane.write("/proc/sys/net/bridge/bridge-nf-call-iptables", "1\n")
    host.path("/bin/apt-get").unlink()
    host.write("/etc/os-release", 'ID=rocky\nID_LIKE="rhel centos fedora"\n')
    host.program("dnf")
    host.program("uname", "echo 6.12")
    host.program("rpm", f'[ "$3" = {installed} ]')

    done = prepare(check=False)

    assert done.returncode == 6
    assert remedy in done.stderr


def test_a_host_that_would_switch_forwarding_off_at_the_next_boot_is_refused(host, prepare):
    host.program("/usr/lib/systemd/systemd-sysctl", "echo 0 > /proc/sys/${1#--prefix=}")

    done = prepare(check=False)

    assert done.returncode == 6
    assert b"net.ipv4.ip_forward" in done.stderr


# ---- SELinux ----------------------------------------------------------------------------------------------------


@pytest.mark.lab_full
@pytest.mark.parametrize(("cluster", "then"), [("Permissive", "permissive"), (None, "permissive"), ("Enforcing", "")])
def test_selinux_is_enforced_only_if_the_cluster_enforces_it_and_undo_restores_it(plane, host, prepare, cluster, then):
    if cluster:
        plane.program("getenforce", f"echo {cluster}")
    host.program("getenforce", "echo Enforcing")
    host.program("setenforce", 'printf "$1" >> /modes')
    host.program("restorecon", 'echo "$2" >> /relabelled')
    host.write("/modes")
    host.write("/etc/selinux/config", "SELINUX=enforcing\nSELINUXTYPE=targeted\n")

    prepare()
    written = host.read("/etc/selinux/config")
    host.do(UNDO, "add-1")

    assert written == f"SELINUX={then or 'enforcing'}\nSELINUXTYPE=targeted\n"
    assert host.read("/modes") == ("01" if then else "")
    assert host.read("/etc/selinux/config") == "SELINUX=enforcing\nSELINUXTYPE=targeted\n"
    assert "/etc/containerd/config.toml\n" in host.read("/relabelled")

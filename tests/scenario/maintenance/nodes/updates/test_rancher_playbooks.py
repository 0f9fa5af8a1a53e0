"""The scripts of `k3s-upgrade` and `rke2-upgrade` in a real shell, with fakes of systemctl, curl, rpm and yum."""

import hashlib
import sqlite3
from contextlib import closing

import pytest

from orchestrator.cli.playbooks import built_in_playbooks
from orchestrator.cluster.user_commands import command_argv, exports, used_variables, with_variables
from orchestrator.maintenance.automation.playbooks.file import parse
from tests.fakes.shellhost import ShellHost

pytestmark = pytest.mark.slow

VERSIONS = {"k3s": "v1.37.2+k3s1", "rke2": "v1.37.2+rke2r1"}
SERVER = "/srv/rancher/server"
SAVED = f"{SERVER}/pre-upgrade-r1"
ENV_FILE = "/usr/lib/systemd/system/rke2-server.env"
REPO_FILE = "/etc/yum.repos.d/mirror.repo"
REPOS = "[rke2]\nbaseurl=https://mirror.test/rke2/latest/{}/centos/9\n[other]\nbaseurl=https://mirror.test/crio/1.36/\n"
SYSTEMCTL = 'case "$1 $2" in "show --all") cat /units ;; show*) grep -h "^$4=" /units /properties ;; esac'
CURL = 'env > /curl.env; for url; do :; done; cp "/releases/${url#*/download/}" . || exit 22'
RPM = """case "$*" in
  -qf*) printf 1.36.3~rke2r1 ;;
  -qa*) for name in rke2-common rke2-server; do echo "$3" | sed "s/%{NAME}/$name/"; done ;;
  -U*) [ -f "$3" ] ;;
  *) exit 1 ;;
esac"""
YUM = f"""case "$*" in
  *--downloadonly*rke2-server-1.37.2~rke2r1) grep -q latest/1.37/ repos/* && touch rpms/rke2.rpm ;;
  *--disablerepo*rpms/rke2.rpm) echo packaged > {ENV_FILE}; [ ! -e /broken ] && echo new > /opt/bin/rke2 ;;
  *) exit 1 ;;
esac"""


class RancherHost(ShellHost):
    """A server with embedded etcd, a custom prefix and a custom data directory."""

    def __init__(self, root, name):
        super().__init__(root)
        self.name = name
        self.binary = self.program(f"/opt/bin/{name}")
        self.program("systemctl", SYSTEMCTL)
        self.program("curl", CURL)
        self.program("uname", "echo x86_64")
        self.set_units(f"{name}-server")
        process = self.start(f"/srv/rancher/data/1/bin/{'k3s' if name == 'k3s' else 'kubelet'}")
        self.write("/properties", f"MainPID={process}\n")
        self.write(f"{SERVER}/token", "token")
        self.member = self.path(f"{SERVER}/db/etcd/member")
        self.member.mkdir(parents=True)
        self.write(ENV_FILE, "EDITED=1\n")
        self.publish("amd64")

    def set_units(self, *units, role="server"):
        start = f"ExecStart={{ path=/opt/bin/{self.name} ; argv[]=/opt/bin/{self.name} {role} ; }}"
        states = {f"{self.name}-agent": "inactive", **dict.fromkeys(units, "active")}
        self.write("/units", "".join(f"{start}\nId={u}.service\nActiveState={s}\n\n" for u, s in states.items()))

    def publish(self, arch):
        release = f"/releases/{VERSIONS[self.name]}"
        file = f"k3s-{arch}".removesuffix("-amd64") if self.name == "k3s" else f"rke2.linux-{arch}.tar.gz"
        self.asset = self.write(f"{release}/{file}", "new\n")
        if self.name == "rke2":
            self.write("/tarball/bin/rke2", "new\n")
            self.do('tar -czf "$1" -C /tarball .', f"{release}/{file}")
        self.write(
            f"{release}/sha256sum-{arch}.txt", f"{hashlib.sha256(self.asset.read_bytes()).hexdigest()}  {file}\n"
        )

    def play(self, key, *, fails=False, **variables):
        """Run one script of the playbook as `node run` does, and return its output."""
        text = built_in_playbooks()[f"{self.name}-upgrade"].read_text()
        playbook, mistakes = parse(text, {"version": VERSIONS[self.name], **variables})
        assert mistakes == []
        command = playbook.tasks[0].flags[key][0].text
        self.write("/variables", exports(used_variables(command, playbook.environment)).decode())
        argv = with_variables(command_argv(command), "/variables")
        done = self.invoke(
            "maintenance/nodes/updates/run_user_command.sh", directory="/job", node="n", run="r1", command=argv
        )
        assert bool(done.returncode) == fails, done.stdout + done.stderr
        return done.stdout + done.stderr

    def changes(self):
        """Return whether the binary is new, and the units that were restarted."""
        restarted = [call.split()[2] for call in self.calls("systemctl") if " restart " in call]
        return self.binary.read_text() == "new\n", restarted


@pytest.fixture(params=VERSIONS)
def host(request, tmp_path):
    return RancherHost(tmp_path, request.param)


@pytest.fixture
def rpm_host(tmp_path):
    host = RancherHost(tmp_path, "rke2")
    host.program("rpm", RPM)
    host.program("yum", YUM)
    host.write(REPO_FILE, REPOS.format("1.36"))
    return host


def test_download_and_snapshot_come_first_and_only_the_binary_is_replaced(host):
    host.program("yum")
    host.program("rpm", "exit 1")

    host.play("prepare")
    assert host.changes() == (False, [])
    assert host.calls(host.name) == [f"{host.name} etcd-snapshot save --data-dir /srv/rancher --name pre-upgrade"]
    host.program("curl", "exit 7")
    host.play("command")

    assert host.changes() == (True, [f"{host.name}-server.service"])
    assert (host.calls("yum"), host.read(ENV_FILE), host.read(f"{SAVED}/token")) == ([], "EDITED=1\n", "token")


def test_arm_agent_with_a_custom_unit_is_upgraded_without_a_backup(host):
    host.set_units("node", role="agent")
    host.program("uname", "echo aarch64")
    host.publish("arm64")

    host.play("prepare")
    host.play("command")

    assert (host.changes(), host.calls(host.name)) == ((True, ["node.service"]), [])


@pytest.mark.parametrize("units", [(), ("a", "b")])
def test_host_needs_exactly_one_unit(host, units):
    host.set_units(*units)

    assert "expected one systemd service" in host.play("prepare", fails=True)


def test_mistyped_variables_fail_the_preparation(host):
    assert "cannot download" in host.play("prepare", fails=True, version="v1.37.99")
    assert "true or false" in host.play("prepare", fails=True, backup="flase")


def test_corrupt_download_fails_the_preparation(host):
    host.asset.write_text("corrupt")

    assert "FAILED" in host.play("prepare", fails=True)


def test_failed_snapshot_fails_the_preparation(host):
    host.program(f"/opt/bin/{host.name}", "echo disk full; exit 1")

    assert "disk full" in host.play("prepare", fails=True)


def test_proxy_of_the_unit_reaches_curl_only_through_the_environment(host):
    files = "".join(f"EnvironmentFiles={path} (ignore_errors=yes)\n" for path in (ENV_FILE, "/missing"))
    inline = 'Environment=HTTP_PROXY=http://a.test "NO_PROXY=a, b" HTTPS_PROXY=overridden\n'
    host.write("/properties", host.read("/properties") + inline + files)
    host.write(ENV_FILE, "TOKEN=secret\n#NO_PROXY=c\nHTTPS_PROXY='http://u:$secret=@b.test'")

    said = host.play("prepare")

    passed = {line for line in host.read("/curl.env").splitlines() if "proxy" in line or "TOKEN" in line}
    assert passed == {"http_proxy=http://a.test", "no_proxy=a, b", "https_proxy=http://u:$secret=@b.test"}
    assert "secret" not in said + host.read("/calls")


def test_copy_of_an_open_sqlite_database_includes_its_log(host):
    host.member.rmdir()
    with closing(sqlite3.connect(host.path(f"{SERVER}/db/state.db"))) as live:
        live.executescript("PRAGMA journal_mode=WAL; CREATE TABLE kine (id); INSERT INTO kine VALUES (7);")

        host.play("prepare")

    with closing(sqlite3.connect(host.path(f"{SAVED}/state.db"))) as copy:
        assert copy.execute("SELECT id FROM kine").fetchall() == [(7,)]
    assert host.path(SAVED).stat().st_mode & 0o777 == 0o700


def test_inconsistent_copy_of_sqlite_is_not_kept(host):
    host.member.rmdir()
    host.write(f"{SERVER}/db/state.db")
    host.program("cmp", "exit 1")

    assert "consistent copy" in host.play("prepare", fails=True)
    assert not host.path(SAVED).exists()


def test_external_datastore_is_left_to_the_user(host):
    host.write(f"/etc/rancher/{host.name}/config.yaml.d/db.yaml", 'datastore-endpoint: "mysql://u:secret@db.test"\n')

    said = host.play("prepare", fails=True)
    host.play("prepare", backup="false")

    assert ("-e backup=false" in said, "secret" in said, host.calls(host.name)) == (True, False, [])


@pytest.mark.parametrize("disabled", ["true", "false"])
def test_server_may_only_lack_a_datastore_if_its_etcd_is_disabled(host, disabled):
    host.member.rmdir()
    host.write(f"/etc/rancher/{host.name}/config.yaml", f"# datastore-endpoint: x\ndisable-etcd: {disabled}\n")

    host.play("prepare", fails=disabled == "false")


def test_rpms_come_from_the_mirror_of_the_host(rpm_host):
    rpm_host.play("prepare")
    assert (rpm_host.changes(), rpm_host.read(REPO_FILE)) == ((False, []), REPOS.format("1.36"))
    rpm_host.play("command")

    assert (rpm_host.changes(), rpm_host.read(REPO_FILE)) == ((True, ["rke2-server.service"]), REPOS.format("1.37"))
    assert (rpm_host.read(ENV_FILE), rpm_host.calls("curl")) == ("EDITED=1\n", [])


def test_failed_rpm_installation_keeps_the_env_file_and_restarts_nothing(rpm_host):
    rpm_host.play("prepare")
    rpm_host.write("/broken")

    rpm_host.play("command", fails=True)

    assert (rpm_host.changes(), rpm_host.read(ENV_FILE)) == ((False, []), "EDITED=1\n")


def test_rpm_host_without_yum_is_refused(rpm_host):
    rpm_host.path("/usr/bin/yum").unlink()

    assert "no yum" in rpm_host.play("prepare", fails=True)


def test_own_install_script_is_told_how_rke2_was_installed(tmp_path):
    host = RancherHost(tmp_path, "rke2")
    host.write("/script", "echo $INSTALL_RKE2_TYPE $INSTALL_RKE2_METHOD $INSTALL_RKE2_TAR_PREFIX")
    host.program("curl", "cp /script install.sh")

    host.play("prepare", installer="https://mirror.test/install.sh")

    assert "server tar /opt" in host.play("command")

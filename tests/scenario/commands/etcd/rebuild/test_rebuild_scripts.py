"""What a rebuild does on a new machine, and what its undo leaves: the real scripts."""

import pytest

from orchestrator.commands.etcd.rebuild.facts import MACHINE_STATE, parse_machine
from tests.fakes.controlplanehost import DATA, ETCDUTL, MANIFEST
from tests.fakes.shellhost import ShellHost

PLAN = "rebuild-1"
OWN = f"/var/lib/orchestrator/{PLAN}"
MARK = f"/var/lib/orchestrator/rebuilt-{PLAN}"
ASIDE = f"/etc/kubernetes/orchestrator-{PLAN}"
KUBELET = "/var/lib/kubelet/config.yaml"
SETTINGS = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"
MEMBER = {"name": "cp-1", "peer": "https://a:2380", "cluster": "cp-1=https://a:2380", "token": "t", "bump": "1000"}
RESTORE = MEMBER | {"trailer": "yes"}
RESTORE_TOOL = f'[ "$3" != --help ] || {{ echo " --data-dir --bump-revision"; exit; }}{ETCDUTL}'


@pytest.fixture
def host(tmp_path):
    """A machine with a kubelet that is installed but disabled, and with settings of its own."""
    made = ShellHost(tmp_path / "host", "sync", "kubeadm", "kubectl")
    made.program("systemctl", "case $1 in is-enabled) echo disabled ;; is-active) echo inactive ;; esac")
    made.write(KUBELET, "of the machine")
    return made


@pytest.fixture
def claimed(host):
    for name in ("own", "files", "directories", "enabled", "active"):
        host.write(f"{MARK}/{name}")
    host.path(OWN).mkdir()
    return host


def run(host, name, /, **values):
    return host.invoke(f"commands/etcd/rebuild/{name}.sh", plan=PLAN, data=DATA, **values)


def upload(host, tmp_path):
    """Put a recovery set and a snapshot on the host."""
    files = ShellHost(tmp_path / "set")
    files.write(f"/set/host{KUBELET}", SETTINGS)
    files.write("/set/host/etc/kubernetes/pki/ca.key", "key", 0o600)
    files.write(f"/set/host/etc/kubernetes/orchestrator-{PLAN}/etcd.yaml", MANIFEST.format(data=DATA, pki="/pki"))
    files.program("/set/tools/etcdutl", RESTORE_TOOL)
    host.pack(f"{OWN}/set.tar", {".": files.path("/set")})
    host.write(f"{OWN}/snapshot.db", "restored")


@pytest.fixture
def rebuilt(host, tmp_path):
    return rebuild(host, tmp_path)


def rebuild(host, tmp_path):
    assert run(host, "claim_machine").returncode == 0
    upload(host, tmp_path)
    steps = {"install_files": {}, "restore_data": RESTORE, "start_kubelet": {}, "finish": {}}
    for name, values in steps.items():
        done = run(host, name, **values)
        assert done.returncode == 0, done.stderr
    return host


def test_machine_gets_the_files_and_the_data_before_its_kubelet_starts(rebuilt):
    assert (rebuilt.read(KUBELET), rebuilt.read(f"{DATA}/member/snap/db")) == (SETTINGS, "restored")
    assert rebuilt.path("/etc/kubernetes/pki/ca.key").stat().st_mode & 0o777 == 0o600
    assert [name for name, text in rebuilt.tree().items() if text == "key"] == ["etc/kubernetes/pki/ca.key"]
    assert rebuilt.calls("systemctl")[-1] == "systemctl restart kubelet"


@pytest.mark.parametrize(("keep", "copies"), [("yes", 1), ("no", 0)])
@pytest.mark.slow
def test_undo_returns_the_machines_own_files_and_keeps_only_data_that_etcd_ran_on(rebuilt, keep, copies):
    rebuilt.start_static_pod("etcd", stubborn=True)

    assert run(rebuilt, "undo", keep=keep).returncode == 0

    assert rebuilt.read(KUBELET) == "of the machine"
    assert not rebuilt.path("/etc/kubernetes").exists()
    assert not rebuilt.path(DATA).exists()
    assert list(rebuilt.tree().values()).count("restored") == copies
    assert {"kill -KILL etcd", "systemctl disable --quiet kubelet"} <= set(rebuilt.calls())


def test_machine_with_etcd_data_is_not_claimed_and_no_other_script_touches_it(host):
    host.write(f"{DATA}/member/snap/db", "theirs")

    codes = [run(host, "claim_machine").returncode, run(host, "undo", keep="no").returncode]

    assert (codes, host.read(f"{DATA}/member/snap/db")) == ([6, 7], "theirs")


@pytest.mark.parametrize(("name", "values"), [("install_files", {}), ("restore_data", RESTORE)])
def test_machine_that_the_plan_has_not_claimed_gets_no_files_and_no_data(host, name, values):
    host.write("/etc/kubernetes/admin.conf", "theirs")
    before = host.tree()

    done = run(host, name, **values)

    assert (done.returncode, host.tree(), host.calls("systemctl")) == (7, before, [])


def test_machine_that_runs_a_component_is_not_claimed(host):
    host.start_static_pod("kube-scheduler")

    assert (run(host, "claim_machine").returncode, host.path(MARK).exists()) == (6, False)


def test_repeated_claim_accepts_what_the_plan_has_installed(claimed):
    claimed.write(f"{DATA}/member/snap/db", "restored")
    before = claimed.tree()

    assert (run(claimed, "claim_machine").returncode, claimed.tree()) == (0, before)


@pytest.mark.parametrize(
    ("file", "running", "code"),
    [("member/snap/db", "", 0), ("ca.key", "", 7), (".notes", "", 1), ("lost+found", "etcd", 6)],
    ids=["a member", "other files", "hidden files", "etcd runs"],
)
def test_restore_never_replaces_what_is_in_the_data_directory(claimed, file, running, code):
    claimed.write(f"{ASIDE}/etcd.yaml", MANIFEST.format(data=DATA, pki="/pki"))
    claimed.program(f"{OWN}/files/tools/etcdutl", RESTORE_TOOL)
    claimed.write(f"{OWN}/snapshot.db", "restored")
    kept = claimed.write(f"{DATA}/{file}", "theirs")
    if running:
        claimed.start_static_pod(running)

    done = run(claimed, "restore_data", **RESTORE)

    assert (done.returncode, kept.read_text()) == (code, "theirs"), done.stderr


def test_repeated_installation_keeps_the_machines_original_file(claimed, tmp_path):
    upload(claimed, tmp_path)
    claimed.write(f"{MARK}/files", f"{KUBELET}\n")
    original = claimed.write(f"{MARK}/before{KUBELET}", "of the machine")
    claimed.write(KUBELET, SETTINGS)

    assert (run(claimed, "install_files").returncode, original.read_text()) == (0, "of the machine")


def test_repeated_undo_keeps_the_data_that_it_saved_first(claimed):
    kept = claimed.write(f"{DATA}.rebuilt-{PLAN}/member/snap/db", "restored")
    claimed.write(f"{DATA}/member/snap/db", "empty")

    assert run(claimed, "undo", keep="yes").returncode == 0

    assert [claimed.path(name) for name in claimed.tree() if name.endswith("/db")] == [kept]
    assert kept.read_text() == "restored"


def test_undo_keeps_the_directory_behind_a_symlink(claimed):
    claimed.write("/var/ssd/etcd/member/snap/db")
    claimed.path(DATA).symlink_to("../ssd/etcd")

    assert run(claimed, "undo", keep="no").returncode == 0

    assert list(claimed.path(DATA).iterdir()) == []


def test_undo_does_not_let_kubeadm_remove_an_etcd_member(claimed):
    assert run(claimed, "undo", keep="no").returncode == 0

    [reset] = claimed.calls("kubeadm")
    assert "remove-etcd-member" in reset.partition("--skip-phases=")[2]


@pytest.mark.lab_full
def test_data_goes_where_a_symlink_points_and_undo_keeps_the_link_usable(host, tmp_path):
    host.path("/var/ssd/etcd").mkdir(parents=True)
    host.path(DATA).symlink_to("../ssd/etcd")

    rebuild(host, tmp_path)

    assert host.read("/var/ssd/etcd/member/snap/db") == "restored"
    assert run(host, "undo", keep="no").returncode == 0
    assert (host.path(DATA).is_symlink(), list(host.path(DATA).iterdir())) == (True, [])


def test_other_files_in_the_data_directory_are_reported_before_the_rebuild(host):
    host.write(f"{DATA}/ca.key")

    assert parse_machine("cp-1", host.ask("cp-1", MACHINE_STATE, PLAN, DATA)).occupied == (f"other files in {DATA}",)


def test_listener_on_a_custom_api_port_is_reported_before_the_rebuild(host):
    host.write("/proc/net/tcp", "0: 00000000:20FB 00000000:0000 0A 0\n")

    machine = parse_machine("cp-1", host.ask("cp-1", MACHINE_STATE, PLAN, DATA, "8443"))

    assert machine.occupied == ("a process that listens on port 8443",)

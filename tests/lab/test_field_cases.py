"""Faults that operators met on their clusters: the command names each of them with a way out, and the way out works."""

import os
import pty
import re
import subprocess
from itertools import cycle

import pytest

from lab import processes, programs, ssh, systempackages
from lab.state import Shape
from lab.upgrades.access import Access
from orchestrator.kube.failures import RENEWAL
from tests.api.command import PROGRAM, Command
from tests.lab.real import WORKER, WORKER2, deployment, lab, serving, until
from tests.lab.upgrading import APPLY, RETRY_TIMEOUT_S, Site, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
PLAN = ("upgrade", "plan", "--to", "1.34", "--ssh")
SERVED_S = 300


@pytest.fixture
def site(real, tmp_path):
    """The shared cluster, and an operator with no runs yet."""
    made = Site(real, Access(real.cluster), Command(real.cluster.kubeconfig, tmp_path))
    made.command = made.operator(tmp_path / "operator")
    yield made
    made.command.end()


def findings(command, check, *, code=20):
    """What the plan of an upgrade says of one check."""
    return [each for each in command.json(*PLAN, code=code)["findings"] if each["check"] == check]


def paste(site, commands):
    """Run commands that the program printed, as its user does."""
    kubectl = programs.kubectl(site.real.cluster.version).parent
    environ = {**site.command.environ, "PATH": f"{kubectl}:{os.environ['PATH']}"}
    return processes.run(["bash", "-eu", "-o", "pipefail", "-c", commands], env=environ)


def plain(text):
    """A text without its line breaks."""
    return " ".join(text.split())


# ---- etcd was restored by hand --------------------------------------------------------------------------------------

DATA, RESTORED = "/var/lib/etcd", "/var/lib/etcd-from-backup"
# Kubernetes' guide changes the path of the volume, and nothing else. A copy stands for the restored data.
RESTORE = f"""
cd /etc/kubernetes
mv manifests/etcd.yaml .
while pidof etcd > /dev/null; do sleep 0.1; done
cp -a {DATA} {RESTORED}
sed -i 's#path: {DATA}$#path: {RESTORED}#' etcd.yaml
mv etcd.yaml manifests/
"""
PUT_BACK = f"""
cd /etc/kubernetes
mv manifests/etcd.yaml .
while pidof etcd > /dev/null; do sleep 0.1; done
rm -r {DATA}
mv {RESTORED} {DATA}
sed -i 's#path: {RESTORED}$#path: {DATA}#' etcd.yaml
mv etcd.yaml manifests/
"""


@pytest.fixture
def restored_by_hand(site):
    """A cluster whose etcd has its data where kubeadm does not know of them."""
    site.access.ssh(site.plane, RESTORE)
    site.real.until_served(SERVED_S)
    yield
    configuration = "-n kube-system get configmap kubeadm-config -o yaml"
    paste(site, f"kubectl {configuration} | sed 's#dataDir: {RESTORED}$#dataDir: {DATA}#' | kubectl replace -f -")
    site.access.ssh(site.plane, PUT_BACK)
    site.real.until_served(SERVED_S)


def test_upgrade_never_starts_etcd_on_data_from_before_a_restore(site, restored_by_hand):
    [reported] = findings(site.command, "EtcdData")
    refused = site.command(*APPLY, "--accept", "EtcdData", code=20)
    paste(site, reported["remedy"])

    assert reported["text"].index(RESTORED) < reported["text"].rindex(DATA)
    assert "EtcdData" in refused.stderr
    assert "nothing was changed" in refused.stderr
    assert findings(site.command, "EtcdData", code=0) == []


# ---- the machine has another address --------------------------------------------------------------------------------

#: No machine of the lab has it.
ELSEWHERE = "198.18.250.9"


def readdress(site, old, new):
    """Change an address in the manifests of the control plane."""
    site.access.ssh(
        site.plane,
        f"""
        cd /etc/kubernetes
        for name in etcd kube-apiserver; do
          sed 's/{re.escape(old)}\\b/{new}/g' manifests/$name.yaml > $name.yaml
          mv $name.yaml manifests/
        done
        """,
    )


@pytest.fixture
def readdressed(site):
    """The address of a control plane whose manifests name another one. There is a snapshot from before."""
    address = site.access.control_planes()[0].address
    site.command("etcd", "backup", "--ssh")
    readdress(site, address, ELSEWHERE)
    try:
        listening = f"pgrep -a -x etcd | grep -F {address} || true"
        until("etcd to end", lambda: not site.access.ssh(site.plane, listening))
        yield address
    finally:
        readdress(site, ELSEWHERE, address)
        site.real.until_served(SERVED_S)
        site.real.until_ready(site.plane)


def test_address_missing_from_the_machine_is_reported_and_no_restore_is_tried(site, readdressed):
    seen = site.command.json("etcd", "status", "--ssh")
    refused = site.command("etcd", "restore", "last", "--dry-run", "--ssh", code=20)

    [moved] = [each for each in seen["troubles"] if ELSEWHERE in each]
    assert site.plane in moved
    assert readdressed in moved
    assert moved.partition(": ")[0] in plain(refused.stderr)


# ---- a lost machine returns -----------------------------------------------------------------------------------------


OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"


def taints(real, node):
    return [taint["key"] for taint in real.node(node)["spec"].get("taints", ())]


@pytest.fixture
def without_power(real, place):
    """A worker that is counted as lost, with pods of an application."""
    place.create(deployment("moves", 4, serving("moves")))
    place.until_ready(4)
    lab("power", WORKER2, "off")
    until("it to be counted as lost", lambda: real.ready(WORKER2) == "Unknown")
    yield
    lab("power", WORKER2, "on")
    real.attempt("taint", "node", WORKER2, f"{OUT_OF_SERVICE}-")
    place.clear()


def test_machine_that_returns_while_its_pods_move_is_reported_until_it_is_back_in_service(site, without_power):
    real, run = site.real, site.command
    losing = run.start("node", "lost", WORKER2, "--fenced", "--yes", "--ssh")
    until("its pods to move", lambda: OUT_OF_SERVICE in taints(real, WORKER2) or losing.poll() is not None)
    lab("power", WORKER2, "on")
    code = losing.wait(RETRY_TIMEOUT_S)
    real.until_ready(WORKER2)

    seen = run("status", "--check", "--ssh", code=20)
    run("node", "found", WORKER2, "--yes", "--ssh")

    assert code == 0, run.stderr
    assert f"orchestrator node found {WORKER2}" in plain(seen.stdout)
    assert taints(real, WORKER2) == []


# ---- all certificates have expired ----------------------------------------------------------------------------------

SHORT = """
export KUBECONFIG=/etc/kubernetes/admin.conf
{
  kubectl -n kube-system get configmap kubeadm-config -o 'jsonpath={.data.ClusterConfiguration}' |
    grep -v ^certificateValidityPeriod
  echo 'certificateValidityPeriod: 1m0s'
} > /root/short.yaml
kubeadm certs renew all --config /root/short.yaml
"""


def fetch_kubeconfig(site):
    """Give the operator the control plane's admin.conf, with the address by which this machine reaches the API."""
    [server] = re.findall("server: .*", site.real.cluster.kubeconfig.read_text())
    written = site.access.ssh(site.plane, "cat /etc/kubernetes/admin.conf")
    path = site.command.home / "admin.conf"
    path.touch(mode=0o600)
    path.write_text(re.sub("server: .*", server, written))
    site.command.kubeconfig = path


def test_expired_certificates_have_one_remedy_which_brings_the_api_back(tmp_path):
    with own_cluster("fc-ended", tmp_path, shape=Shape(1, 0)) as site:
        run = site.command
        run("status")  # from now on it is known where the hosts are
        site.access.ssh(site.plane, SHORT)
        fetch_kubeconfig(site)
        until("the certificates to end", lambda: "has expired" in site.real.attempt("get", "nodes").stderr, SERVED_S)

        said = {
            "status": run("status", code=12).stderr,
            "doctor": run("doctor", code=20).stdout,
            "etcd status": run("etcd", "status", "--ssh").stdout,
        }
        run("certificates", "renew", "--yes", "--ssh", timeout_s=600)

        assert [name for name, text in said.items() if RENEWAL.plain() not in plain(text)] == []
        assert [name for name, text in said.items() if "certs renew" in plain(text)] == []
        run("status")
        assert run.json("etcd", "status", "--ssh")["troubles"] == []


# ---- hosts with passwords of their own ------------------------------------------------------------------------------

PASSWORDS = {WORKER: "one", WORKER2: "two"}
USER = """
dpkg -i /root/sudo.deb >&2
useradd -m -s /bin/bash -G sudo ops
echo 'ops:{password}' | chpasswd
install -d -o ops -m 700 /home/ops/.ssh
install -o ops -m 600 /root/.ssh/authorized_keys /home/ops/.ssh/
"""
NOBODY = """
userdel -r ops 2> /dev/null
SUDO_FORCE_REMOVE=yes dpkg --purge sudo >&2
rm /root/sudo.deb
"""


@pytest.fixture
def ops(site, tmp_path):
    """An operator who is `ops` on both workers, with another password on each."""
    systempackages.download(tmp_path, "sudo")
    [package] = tmp_path.glob("sudo_*.deb")
    for node, password in PASSWORDS.items():
        lab("ssh", node, "--", "cat > /root/sudo.deb", stdin=package.read_bytes())
        site.access.ssh(node, USER.format(password=password))
    config = site.command.home / ".ssh" / "config"
    config.write_text(ssh.config(site.real.cluster).read_text().replace("User root", "User ops"))
    yield site.command
    for node in PASSWORDS:
        site.access.ssh(node, NOBODY)


def on_terminal(command, *words, answer):
    """What a command shows on a terminal, where somebody answers its questions, and its exit code."""
    screen, terminal = pty.openpty()
    argv, shown = ["setsid", "--ctty", PROGRAM, *words], ""
    with subprocess.Popen(argv, env=command.environ, stdin=terminal, stdout=terminal, stderr=terminal) as process:
        os.close(terminal)
        while True:
            try:
                shown += os.read(screen, 1 << 16).decode(errors="replace")
            except OSError:  # how Linux signals EOF
                break
            if question := re.search(r"(sudo password for .*): $", shown):
                os.write(screen, f"{answer(question[1])}\n".encode())
        os.close(screen)
    return shown, process.returncode


def test_host_with_a_different_sudo_password_gets_its_own_prompt(ops):
    asked, either = [], cycle(PASSWORDS.values())

    def answer(question):
        asked.append(question)
        return PASSWORDS.get(question.rpartition(" on ")[2]) or next(either)

    shown, code = on_terminal(ops, "hosts", "check", *PASSWORDS, "--ssh", answer=answer)

    assert code == 0, shown
    assert asked[0] == "sudo password for ops"
    assert asked[-1] in [f"sudo password for ops on {node}" for node in PASSWORDS]


# ---- a join that failed ---------------------------------------------------------------------------------------------

LOST = "https://127.0.0.1:23999"


def etcdctl(site, *words):
    pki = "/etc/kubernetes/pki/etcd"
    keys = (f"--cacert={pki}/ca.crt", f"--cert={pki}/server.crt", f"--key={pki}/server.key")
    return site.real.kubectl("-n", "kube-system", "exec", f"etcd-{site.plane}", "--", "etcdctl", *keys, *words)


def test_learner_that_never_started_blocks_no_reboot_or_upgrade_and_its_remedy_removes_it(tmp_path):
    with own_cluster("fc-learner", tmp_path, shape=Shape(1, 1)) as site:
        run = site.command
        etcdctl(site, "member", "add", "lost", "--learner", f"--peer-urls={LOST}")
        before = site.real.boot_id(site.plane)

        run("reboot", site.plane, "--yes", "--ssh", timeout_s=RETRY_TIMEOUT_S)
        booted = site.real.boot_id(site.plane)
        [reported] = findings(run, "EtcdHealth")
        run(*APPLY, "--accept", "EtcdHealth", "--nodes", site.plane, timeout_s=RETRY_TIMEOUT_S)
        listed = etcdctl(site, "member", "list")
        paste(site, reported["remedy"].splitlines()[-1])

        assert booted != before
        assert LOST in listed
        assert LOST not in etcdctl(site, "member", "list")

"""Stages that several journeys share."""

from pyrage import x25519

from lab import cluster, systempackages
from tests.journeys.etcd import leader, make_leader
from tests.journeys.interruptions import in_step, kill
from tests.lab.real import lab, until
from tests.lab.upgrading import COMPONENTS, as_wanted

#: kubeadm's SystemVerification fails on the lab's kernel, which has cgroup v1.
CGROUP_V1 = "--accept SystemVerification"
_LEFT_OF_A_NODE = r"""
ls -d /etc/kubernetes/*.conf /etc/kubernetes/manifests/* /etc/kubernetes/pki/* /etc/cni/net.d/* /var/lib/etcd/* \
  /var/lib/orchestrator/* 2> /dev/null || true
iptables-save | grep -e KUBE- || true
"""
#: Everything that `node add` could leave on a machine.
MACHINE_STATE = r"""
ls -d /etc/kubernetes /etc/containerd /var/lib/kubelet /var/lib/etcd /var/lib/orchestrator /run/orchestrator-* \
  /etc/cni/net.d/* /etc/modules-load.d/* /etc/sysctl.d/* /etc/apt/sources.list.d/* /etc/yum.repos.d/* /usr/bin/kube* \
  /usr/bin/.orchestrator /usr/lib/cni/* /etc/systemd/system/kubelet* 2>&- || true
{ rpm -qa || { dpkg-query -W; apt-mark showhold; }; } 2>&- | sort
"""
#: Each start of the container has its own log file.
_ETCD_STARTS = "ls /var/log/pods/kube-system_etcd-*/etcd/"
#: Reads the expiry of the certificate that the API server presents, not of a file.
_EXPIRY = "openssl s_client -connect 127.0.0.1:6443 2> /dev/null < /dev/null | openssl x509 -noout -enddate || :"


def served_expiries(journey):
    return {host: journey.site.access.ssh(host, _EXPIRY) for host in journey.site.planes}


def assert_renewed(journey, expiries_before):
    for host, expiry in served_expiries(journey).items():
        assert expiry not in ("", expiries_before[host]), f"{host} serves its old certificate"


def check_the_setup(journey):
    journey.run("orchestrator doctor")
    journey.run("orchestrator hosts check")
    journey.run("orchestrator status --check")


def back_up_with_a_new_key(journey, flags=""):
    identity = x25519.Identity.generate()
    (journey.home / "key.txt").touch(mode=0o600)
    (journey.home / "key.txt").write_text(f"{identity}\n")
    journey.back_up(f"orchestrator etcd backup --to ./backups --recipient {identity.to_public()} {flags}")


def take_an_encrypted_backup(journey):
    back_up_with_a_new_key(journey, "--drill")
    journey.run("orchestrator etcd drill last --api-server --from ./backups -i key.txt")


def restore_the_backup(journey):
    screen = journey.restore("orchestrator etcd restore last --from ./backups -i key.txt")
    journey.remember(screen, "To delete the old data:")


def delete_the_old_data(journey):
    journey.follow("To delete the old data:")


def replace_a_member_that_lost_its_disk(journey):
    host = journey.site.planes[-1]
    # A leader would recover by itself: its successor knows nothing about its log, and sends it a snapshot.
    if leader(journey) == host:
        make_leader(journey, journey.site.planes[0])
    starts = journey.site.access.ssh(host, _ETCD_STARTS)
    journey.site.access.ssh(host, "rm -rf /var/lib/etcd/member; kill -9 $(pidof etcd)")
    # An operator needs longer to react than the kubelet, so etcd has had its chance to start on the empty disk.
    until(f"the kubelet on {host} to start etcd again", lambda: journey.site.access.ssh(host, _ETCD_STARTS) != starts)

    screen = journey.run(f"orchestrator etcd replace-member {host}")
    journey.run(screen.command_after(f"To delete the old data on {host}:"))


def power_the_cluster_off_and_on(journey):
    hosts = [node for node in journey.site.real.cluster.nodes() if node.name in journey.hosts]
    docker = cluster.daemon()
    docker.run("update", "--restart=no", *journey.hosts)  # otherwise Docker starts a node that has exited

    stopped = journey.run("orchestrator cluster stop --poweroff")
    until("all hosts to be off", lambda: "true" not in docker.run("inspect", "-f{{.State.Running}}", *journey.hosts))
    for host in hosts:
        cluster.power(host, journey.site.real.cluster, "on")
    journey.run(stopped.command_after("To start it:"))


def assert_version(journey, version):
    """Every API server, controller and kubelet runs this version."""
    assert control_plane_versions(journey) == {version}
    assert journey.site.kubelets() == dict.fromkeys(journey.nodes, (f"v{version}", False))


def control_plane_versions(journey):
    """Asks the running binaries, because mirror pods are updated late."""
    script = "\n".join(f"/proc/$(pidof -s {name})/exe --version" for name in COMPONENTS)
    lines = [line for host in journey.control_plane_nodes for line in journey.ssh(host, script).splitlines()]
    return {line.removeprefix("Kubernetes v") for line in lines}


def assert_packages(journey, host, version):
    """The host has this version's packages, held, and its repository. Backups of earlier sources may remain."""
    ignored = {"file": (), "left": ()}  # leftovers are checked after each stage
    assert journey.site.host(host) | ignored == as_wanted(version) | ignored


def old_etcd_data(journey):
    """What restores and replacements have kept on the hosts."""
    script = "ls -d /var/lib/etcd.* /var/lib/etcd/*.etcd.* /var/lib/etcd/.*-* /etc/kubernetes/etcd.yaml.* 2>&- || true"
    return {f"{host}:{path}" for host in journey.etcd_hosts for path in journey.ssh(host, script).split()}


def wait_for_boot(host):
    until(f"{host} to boot", lambda: lab("ssh", host, "--", "pidof kubelet", code=None).stdout)


def fail_a_restore_on_one_host(journey):
    """The last step before etcd starts fails, so all earlier ones must be reverted on all hosts."""
    journey.run("orchestrator etcd backup")
    before = old_etcd_data(journey)
    fails = 'case "$*" in *.restore-*) echo "mv: not today" >&2; exit 1;; esac'

    with journey.site.real.ahead_of(journey.etcd_hosts[1], "mv", fails):
        screen = journey.run("orchestrator etcd restore last", codes=(11,))

    assert "not today" in screen.text
    assert "the restore was undone" in screen.text
    assert old_etcd_data(journey) == before


def assert_removed(journey, host):
    assert host not in journey.site.kubelets()
    assert journey.ssh(host, _LEFT_OF_A_NODE) == ""


def add_a_worker_and_undo_that(journey, host, flags=""):
    before = journey.ssh(host, MACHINE_STATE)
    command = f"orchestrator node add {host} --role worker --label disk=ssd --taint gpu=yes:NoSchedule {CGROUP_V1}"

    kill(journey, f"{command} {flags}", in_step(journey, "machine.label", kind="finished"))
    node = journey.site.real.node(host)
    journey.run("orchestrator undo last")

    assert node["metadata"]["labels"]["disk"] == "ssd"
    assert {"key": "gpu", "value": "yes", "effect": "NoSchedule"} in node["spec"]["taints"]
    assert host not in journey.site.kubelets()
    assert journey.ssh(host, MACHINE_STATE) == before


def assert_updated(journey, host):
    """The lab's packages are up to date, dpkg has finished, and no reboot is pending."""
    installed = journey.ssh(host, f"dpkg-query -W -f '${{Version}} ' {' '.join(systempackages.PACKAGES)}")
    assert set(installed.split()) == {systempackages.NEWER}
    assert journey.ssh(host, "dpkg --audit; ls /run/reboot-required 2>&- || true") == ""


def renew_the_certificates(journey):
    before = served_expiries(journey)

    journey.run("orchestrator certificates renew")

    assert_renewed(journey, before)

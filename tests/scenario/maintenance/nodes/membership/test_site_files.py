"""The site's own static pods and files, when control plane nodes join and leave."""

import io
import tarfile

import pytest

from orchestrator.maintenance.kubeadm.site.survey import list_paths
from orchestrator.maintenance.nodes.membership.add.steps import CERTIFICATES
from orchestrator.shell import invocation
from tests.fakes.shellhost import ShellHost
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_address import use_virtual_ip
from tests.fakes.static_pods import static_pod
from tests.scenario.operations.clusters import ENCRYPTION, encrypt_secrets, provide_a_host

ADD = "node add new-1 --role control-plane --yes"
KUBE_VIP = "/etc/kubernetes/manifests/kube-vip.yaml"


@pytest.fixture
def site():
    return kubeadm_cluster(planes=3, workers=1)


@pytest.fixture
def run(site, tmp_path, monkeypatch):
    simulation = Simulation(site, tmp_path, monkeypatch)
    provide_a_host(simulation)
    encrypt_secrets(simulation)
    return simulation


def test_new_node_gets_the_static_pods_with_its_own_address_and_their_files(site, run):
    for machine in site.planes():
        machine.files[KUBE_VIP] = static_pod("kube-vip", f"--bgpRouterID={machine.address}").encode()

    output = run(ADD)

    new = site.machines["new-1"]
    assert new.files[KUBE_VIP].decode() == static_pod("kube-vip", f"--bgpRouterID={new.address}")
    assert site.machines["cp-1"].joining.collected == [f"copy {ENCRYPTION}"]
    assert "kube-vip.yaml" in output.err


def add_stuck_kube_vip(site, node, phase="Pending"):
    state = {"phase": phase, "ready": False, "waiting_reason": "ImagePullBackOff"}
    return site.add_pod("kube-system", f"kube-vip-{node}", node, mirror=True, **state)


@pytest.mark.lab_full
@pytest.mark.parametrize("phase", ["Pending", "Failed"])
def test_node_is_only_added_once_its_static_pods_have_started(site, run, phase):
    pod = add_stuck_kube_vip(site, "new-1", phase)

    output = run(ADD, code=30).err

    assert pod.key in output
    assert "ImagePullBackOff" in output
    assert "upgrade rollback" not in output

    site.change_pod(pod.key, phase="Running", waiting_reason="")
    run("resume last")


def test_static_pod_that_is_also_pending_on_a_peer_does_not_block_the_new_node(site, run):
    for node in ("cp-2", "new-1"):
        add_stuck_kube_vip(site, node)

    run(ADD)

    assert "new-1" in site.nodes


def test_new_node_gets_the_flags_that_were_added_by_hand_with_its_own_address(site, run):
    def flags_of(machine):
        return {f"--bind-address={machine.address}", f"--encryption-provider-config={ENCRYPTION}"}

    for machine in site.planes():
        machine.edits.flags["kube-apiserver"] = tuple(flags_of(machine))

    output = run(ADD)

    new = site.machines["new-1"]
    assert set(new.edits.flags["kube-apiserver"]) == flags_of(new)
    assert "--encryption-provider-config" in output.err


def test_what_a_new_node_will_lack_is_named(site, run):
    use_virtual_ip(site, "keepalived")
    site.machines["cp-2"].files[KUBE_VIP] = static_pod("kube-vip").encode()

    output = " ".join(run(ADD).err.split())

    assert KUBE_VIP not in site.machines["new-1"].files
    assert "kube-vip.yaml is not copied" in output
    assert "set up keepalived on new-1" in output


@pytest.mark.parametrize(("interface", "copied"), [("eth0", True), ("ens192", False)])
def test_kube_vip_is_only_copied_to_a_host_that_has_its_interface(site, run, interface, copied):
    for machine in site.planes():
        machine.files[KUBE_VIP] = static_pod("kube-vip", "--interface=eth0").encode()
    site.spares["new-1"].virtual_ip.interface = interface

    output = " ".join(run(ADD).err.split())

    assert (KUBE_VIP in site.machines["new-1"].files) is copied
    assert ("new-1 has no interface eth0" in output) is not copied


def test_lost_and_found_on_etcds_disk_does_not_fail_the_join(site, run):
    site.spares["new-1"].joining.site_files["/var/lib/etcd/lost+found"] = b""

    run(ADD)

    ignored = site.machines["new-1"].joining.joined_with["nodeRegistration"]["ignorePreflightErrors"]
    assert ignored == ["DirAvailable--var-lib-etcd"]


def test_other_files_on_etcds_disk_are_refused_before_any_change(site, run):
    site.spares["new-1"].joining.site_files["/var/lib/etcd/old.db"] = b""

    assert "old.db" in run(ADD, code=20).err
    assert not site.changes


def test_removal_shows_and_deletes_the_encryption_key(site, run):
    assert ENCRYPTION in run("node remove cp-1 --yes").err
    assert not site.spares["cp-1"].joining.site_files


def test_removal_keeps_and_names_a_file_that_no_other_node_has(site, run):
    site.machines["cp-1"].joining.site_files[ENCRYPTION] = b"the only copy of an older key"

    assert ENCRYPTION in run("node remove cp-1 --yes").err
    assert ENCRYPTION in site.spares["cp-1"].joining.site_files


def test_removal_keeps_and_names_a_file_that_the_nodes_share(site, run):
    site.machines["cp-1"].joining.shared_files = [ENCRYPTION]

    assert ENCRYPTION in run("node remove cp-1 --yes").err
    assert ENCRYPTION in site.spares["cp-1"].joining.site_files


def test_removal_names_the_kubeconfigs_and_networks_that_stay(site, run):
    staying = {"user-kubeconfig": "/home/ann/.kube/config", "other-network": "/etc/cni/net.d/87-podman.conflist"}
    site.machines["node-1"].joining.files_of_others = staying

    shown = run("node remove node-1 --yes").err

    assert [path for path in staying.values() if path not in shown] == []


def test_files_on_a_network_file_system_or_behind_a_link_count_as_shared(tmp_path):
    host = ShellHost(tmp_path)
    for path in ("/etc/kubernetes/own/key", "/etc/kubernetes/mounted/the key", "/srv/policies/audit.yaml"):
        host.write(path, "text")
    host.path("/etc/kubernetes/linked").symlink_to("../../srv/policies")
    host.program("stat", 'case "$*" in */mounted*) echo nfs ;; *) echo xfs ;; esac')

    listing = list_paths(host, "cp-1", [f"/etc/kubernetes/{name}" for name in ("own", "mounted", "linked")])

    assert listing.shared == {"/etc/kubernetes/mounted/the key", "/etc/kubernetes/linked/audit.yaml"}


def test_scripts_list_and_pack_files_but_not_the_logs_in_a_directory(tmp_path):
    host = ShellHost(tmp_path)
    for path in ("/etc/kubernetes/pki/ca.crt", "/etc/kubernetes/enc/the key.yaml", "/var/log/audit/audit.log"):
        host.write(path, "text")
    wanted = b"copy /etc/kubernetes/enc\ncopy /etc/missing\ncreate /var/log/audit\n"

    listing = list_paths(host, "cp-1", ["/etc/kubernetes/enc", "/etc/missing"])
    archive = host.execute(invocation(CERTIFICATES), stdin=wanted).stdout

    assert (listing.existing, list(listing.checksums)) == (
        ("/etc/kubernetes/enc",),
        ["/etc/kubernetes/enc/the key.yaml"],
    )
    assert listing.entries == {"/etc/kubernetes/enc": ("the key.yaml",)}
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        assert tar.getnames() == [
            "etc/kubernetes/pki/ca.crt", "etc/kubernetes/enc", "etc/kubernetes/enc/the key.yaml", "var/log/audit",
        ]  # fmt: skip

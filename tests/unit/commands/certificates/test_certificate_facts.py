"""What is read of a host's certificates, and which files change."""

import base64

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.certificates import issuing
from orchestrator.commands.certificates.configuration import IssuingPolicy
from orchestrator.commands.certificates.facts import (
    ADMIN_CONF,
    CONTROLLER_MANAGER,
    STAGE_DIRECTORY,
    CaKind,
    FileChange,
    FileEdit,
    Phase,
    parse_certificates,
    parse_host_certificates,
    renewal_of,
    replacement_changes,
    should_renew,
    trust_bundle_for,
)
from orchestrator.commands.certificates.pods import find_stale_pods, parse_tokens, trusts_new_cas_since
from orchestrator.errors import FactUnreadable, Refused
from tests.fakes.pki import CLIENT, DAY_S, KUBELET, MANIFESTS, PKI, Pair
from tests.fakes.services import section
from tests.fakes.simulation import kubeadm_cluster

SERVER, CA, SIGNER = f"{PKI}/apiserver.crt", f"{PKI}/ca.crt", f"{PKI}/ca-signer.crt"


def read(cluster, node="cp-1"):
    return parse_host_certificates(node, cluster.machines[node].pki.describe())


def certificate(pair):
    return parse_certificates(pair.pem.decode())[0]


def staged(cluster, *cas):
    """Stage new CAs on the first control plane node."""
    host, now, files = read(cluster), cluster.clock.wall(), {}
    for ca in cas:
        if ca is CaKind.SERVICE_ACCOUNTS:
            files |= issuing.next_token_key(host.token_keys, IssuingPolicy())
        else:
            old = issuing.load_issuer(host.ca(ca), cluster.machines["cp-1"].files[host.in_pki(ca.key_file)], "")
            files |= issuing.next_ca(ca, old, now, IssuingPolicy())
    cluster.machines["cp-1"].files |= {f"{STAGE_DIRECTORY}/{name}": content for name, content in files.items()}
    return read(cluster).replacement


def edits(changes):
    return [(change.path.removeprefix(f"{PKI}/"), change.edit) for change in changes]


def test_a_host_has_its_role_name_and_addresses():
    cluster = kubeadm_cluster(1)
    cluster.machines["cp-1"].files[f"{MANIFESTS}/kube-apiserver.yaml"] = (
        b"- --advertise-address=fd00::1\n- --secure-port=443\n- --service-cluster-ip-range=fd01::/108,10.0.0.0/8\n"
    )

    plane, worker = read(cluster), read(cluster, "node-1")

    assert (plane.is_control_plane, plane.api_server, plane.service_address) == (True, "[fd00::1]:443", "fd01::1")
    assert (worker.is_control_plane, worker.kubelet_name, worker.service_address) == (False, "node-1", "")
    assert plane.file(ADMIN_CONF).first.name == "kubernetes-admin"
    assert (plane.file(SERVER).first.is_serving, plane.file(CLIENT).first.is_serving) == (True, False)


def test_a_truncated_response_is_an_error():
    with pytest.raises(FactUnreadable):
        parse_host_certificates("cp-1", "")


@pytest.mark.parametrize("content", [b"", b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"])
def test_a_file_without_a_certificate_is_damaged(content):
    cluster = kubeadm_cluster(1)
    cluster.machines["cp-1"].files[SERVER] = content

    assert read(cluster).damaged == (SERVER,)


def test_a_certificate_with_a_repeated_extension_is_damaged():
    der = base64.b64decode(b"".join(Pair("server", Pair("ca"), server=True).pem.splitlines()[1:-1]))
    key_usage, constraints = b"\x06\x03\x55\x1d\x25", b"\x06\x03\x55\x1d\x13"
    twice = base64.encodebytes(der.replace(key_usage, constraints)).decode()

    assert parse_certificates(f"-----BEGIN CERTIFICATE-----\n{twice}-----END CERTIFICATE-----") == ()


def test_a_ca_with_the_serial_number_zero_is_read_without_a_warning():
    der = base64.b64decode(b"".join(Pair("kubernetes").pem.splitlines()[1:-1]))
    zero = base64.encodebytes(der.replace(b"\xa0\x03\x02\x01\x02\x02\x01\x01", b"\xa0\x03\x02\x01\x02\x02\x01\x00"))

    [ca] = parse_certificates(f"-----BEGIN CERTIFICATE-----\n{zero.decode()}-----END CERTIFICATE-----")

    assert zero != base64.encodebytes(der)
    assert ca.is_ca


@pytest.mark.parametrize(("days", "invalid"), [((-1, 1), False), ((-2, -1), True), ((1, 2), True)])
def test_a_server_is_invalid_before_and_after_the_validity_of_its_certificate(days, invalid):
    assert read(kubeadm_cluster(1, days=days)).has_invalid_server_certificate() is invalid


def test_a_missing_ca_is_refused():
    with pytest.raises(Refused, match=r"etcd/ca\.crt"):
        read(kubeadm_cluster(1), "node-1").ca(CaKind.ETCD)


def test_a_file_is_found_through_a_link_to_its_directory():
    host = read(kubeadm_cluster(1, directory="/etc/kubernetes/ssl", link=PKI))

    assert host.short_path(host.file(f"{PKI}/etcd/server.crt").path) == "etcd/server.crt"
    assert host.file("/etc/ssl/etcd/server.crt") is None


@pytest.mark.parametrize(("pki", "copied"), [(PKI, []), ("/var/lib/minikube/certs", ["apiserver.crt", "ca.crt"])])
def test_minikube_copies_its_own_ca_and_server_certificate_in(pki, copied):
    host = read(kubeadm_cluster(1, directory=pki))

    assert [host.short_path(file.path) for file in host.files if host.is_copied_by_minikube(file.path)] == copied


@pytest.mark.parametrize(
    ("days", "due"),
    [
        ((-100, 265), {SERVER}),
        ((-300, 65), {SERVER, f"{KUBELET}/kubelet.crt"}),
        ((1, 366), {SERVER, f"{KUBELET}/kubelet.crt", CLIENT}),
        ((-340, 25), {SERVER, f"{KUBELET}/kubelet.crt", CLIENT}),
    ],
)
def test_the_certificates_of_a_kubelet_are_due_later_than_the_others(days, due):
    host = read(kubeadm_cluster(1, days=days))

    assert {p for p in (SERVER, f"{KUBELET}/kubelet.crt", CLIENT) if should_renew(host.file(p), host.clock)} == due


def test_a_certificate_is_renewed_by_the_ca_that_signed_it_and_not_by_one_of_the_same_name():
    host, other = read(kubeadm_cluster(1)), read(kubeadm_cluster(1))

    assert renewal_of(host.file(SERVER), host.cas_with_key) == FileChange(SERVER, FileEdit.ISSUE, CA)
    assert renewal_of(host.file(SERVER), other.cas_with_key) is None
    assert renewal_of(host.file(f"{KUBELET}/kubelet.crt"), ()).edit is FileEdit.REMOVE
    assert not host.trusts(other.file(CA).chain)


@pytest.mark.parametrize("key", [b"secret", Pair("other").key])
def test_a_wrong_key_of_a_ca_is_refused_without_being_quoted(key):
    with pytest.raises(Refused, match=r"^ca\.key ") as caught:
        issuing.load_issuer(certificate(Pair("kubernetes")), key, "ca.key")

    assert caught.value.__context__ is None


def test_an_extended_copy_of_the_old_ca_is_replaced_and_foreign_cas_stay():
    cluster, foreign = kubeadm_cluster(1), certificate(Pair("company"))
    replacement = staged(cluster, CaKind.CLUSTER, CaKind.ETCD)
    prolonged = certificate(Pair("kubernetes", key=cluster.pki.ca.private))

    trusted = trust_bundle_for([foreign, prolonged], replacement, Phase.DROP)

    assert trusted == replacement.pems["cluster.new"] + foreign.pem
    assert replacement.certificate(CaKind.CLUSTER, "new").expires == pytest.approx(cluster.clock.wall() + 3650 * DAY_S)


def test_the_first_phase_changes_trust_only_and_gives_the_controller_manager_its_own_file_first():
    cluster = kubeadm_cluster(1)
    replacement = staged(cluster, CaKind.CLUSTER, CaKind.SERVICE_ACCOUNTS)

    assert edits(replacement_changes(read(cluster), replacement, Phase.TRUST)) == [
        ("ca-signer.crt", FileEdit.PUT), (CONTROLLER_MANAGER, FileEdit.SET_SIGNER_FLAG),
        ("ca.crt", FileEdit.PUT), (ADMIN_CONF, FileEdit.EMBED),
        ("/etc/kubernetes/kubelet.conf", FileEdit.EMBED), ("sa.pub", FileEdit.PUT),
    ]  # fmt: skip


def test_a_worker_gets_no_key_of_a_ca():
    cluster = kubeadm_cluster(1)

    changes = replacement_changes(read(cluster, "node-1"), staged(cluster, *CaKind), Phase.SWITCH)

    assert edits(changes) == [
        ("ca.crt", FileEdit.PUT),
        ("/etc/kubernetes/kubelet.conf", FileEdit.EMBED),
        (CLIENT, FileEdit.ISSUE),
    ]


def test_the_last_phase_takes_the_link_to_the_old_ca_out_and_restores_the_manifest_last():
    cluster = kubeadm_cluster(1)
    replacement, files = staged(cluster, CaKind.CLUSTER), cluster.machines["cp-1"].files
    files[SERVER] = Pair("kube-apiserver", Pair("new")).pem + replacement.pems["cluster.cross"].encode()
    files[SIGNER] = replacement.pems["cluster.new"].encode()
    files[CONTROLLER_MANAGER] = f"- --cluster-signing-cert-file={SIGNER}".encode()

    switch, drop = (replacement_changes(read(cluster), replacement, phase) for phase in (Phase.SWITCH, Phase.DROP))

    assert {SERVER, SIGNER, CONTROLLER_MANAGER}.isdisjoint(change.path for change in switch)
    assert {("apiserver.crt", FileEdit.ISSUE), ("ca.key", FileEdit.COPY)} <= set(edits(drop))
    assert drop[-1] == FileChange(CONTROLLER_MANAGER, FileEdit.SET_SIGNER_FLAG, CA)


PODS = """\
shop|web-1-a|ReplicaSet/web-1|01|02 |token
shop|new-1-a|ReplicaSet/new-1|06|04 |token
shop|crashed||01|06 |token
shop|no-token||01|02 |secret:tls
shop|legacy||01|02 |secret:ci
shop|db-0|StatefulSet/db|01|02 |token
kube-system|dns-1-a|ReplicaSet/dns-1|01|02 06 |token
net|cni-a|DaemonSet/cni|01|02 |token
shop|from-the-future||99|99 |token
"""
CONTROLLERS = """\
shop|Deployment/web|
shop|Deployment/new|
shop|StatefulSet/db|held
kube-system|Deployment/dns|
net|DaemonSet/cni|
"""


def test_pods_with_tokens_that_started_before_are_rolled_out_with_the_network_first():
    sets = "shop|web-1|Deployment/web\nshop|new-1|Deployment/new\nkube-system|dns-1|Deployment/dns"
    rows = section("pods", text=PODS) + section("replicasets", text=sets) + section("controllers", text=CONTROLLERS)
    answer = sections(rows + section("clock 09"))

    stale = find_stale_pods(answer, "05", parse_tokens(sections(section("tokens", text="shop/ci filled"))))

    assert stale.workloads == ("net/DaemonSet/cni", "kube-system/Deployment/dns", "shop/Deployment/web")
    assert stale.without_rollout == ("shop/legacy", "shop/db-0", "shop/from-the-future")


@pytest.mark.parametrize(
    ("began", "cutoff"), [({"trust": "01"}, ""), ({"switch": "02", "pods": "03"}, "02"), ({"drop": "03"}, "03")]
)
def test_containers_trust_the_new_ca_from_the_switch_on(began, cutoff):
    assert trusts_new_cas_since(began) == cutoff

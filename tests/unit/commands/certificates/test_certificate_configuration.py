"""What kubeadm's configuration requires of certificates, and which copies depend on an old CA."""

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.certificates import issuing
from orchestrator.commands.certificates.configuration import (
    CertificateSettings,
    IssuingPolicy,
    KeyAlgorithm,
    missing_names,
    parse_settings,
)
from orchestrator.commands.certificates.copies import find_copies
from orchestrator.commands.certificates.facts import parse_certificates, parse_host_certificates
from orchestrator.errors import FactUnreadable
from tests.fakes.pki import MANIFESTS, PKI, Pair
from tests.fakes.simulation import kubeadm_cluster
from tests.fakes.site_own_api import list_copies

DEFAULTS = """
apiServer: {}
caCertificateValidityPeriod: 87600h0m0s
certificateValidityPeriod: 8760h0m0s
encryptionAlgorithm: RSA-2048
etcd: {local: {dataDir: /var/lib/etcd}}
"""


@pytest.mark.parametrize("text", ["", DEFAULTS, "apiServer: {certSANs: null}\netcd: {external: {}}"])
def test_defaults_require_nothing(text):
    assert parse_settings(text) == CertificateSettings()


def test_other_periods_and_algorithms_are_the_policy():
    text = "{certificateValidityPeriod: 1h30m, caCertificateValidityPeriod: 2h, encryptionAlgorithm: RSA-3072}"

    assert parse_settings(text).policy == IssuingPolicy(
        validity_s=5400, ca_validity_s=7200, algorithm=KeyAlgorithm.RSA_3072
    )


@pytest.mark.parametrize(
    "text",
    [
        "[",
        "[]x",
        "apiServer: 1",
        "encryptionAlgorithm: DSA",
        *(f"certificateValidityPeriod: {t}" for t in ("9d", "0s")),
    ],
)
def test_invalid_settings_are_unreadable(text):
    with pytest.raises(FactUnreadable):
        parse_settings(text)


@pytest.mark.parametrize(
    ("endpoint", "names"),
    [("LB.example:6443", ("lb.example",)), ("[fd00:0::1]:443", ("fd00::1",)), ("fd00::1", ("fd00::1",)), ("[x", ())],
)
def test_the_host_of_the_endpoint_is_a_name_of_the_api_server(endpoint, names):
    assert parse_settings(f"controlPlaneEndpoint: '{endpoint}'").api_server_names == names


def test_a_certificate_that_etcd_uses_for_clients_and_peers_gets_the_names_of_both():
    plane = kubeadm_cluster(1).machines["cp-1"]
    flags = (f"peer-cert-file={PKI}/etcd/server.crt", "initial-advertise-peer-urls=https://[fd00::2]:2380")
    plane.files[f"{MANIFESTS}/etcd.yaml"] += "".join(f"- --{flag}\n" for flag in flags).encode()
    settings = parse_settings("etcd: {local: {serverCertSANs: ['*.etcd', api.example], peerCertSANs: [peer, a_b]}}")

    missing = missing_names(parse_host_certificates("cp-1", plane.pki.describe()), settings)

    assert missing == {f"{PKI}/etcd/server.crt": ("*.etcd", "peer", "fd00::2")}
    assert settings.invalid_names == ("a_b",)


def test_a_worker_lacks_no_names():
    worker = parse_host_certificates("node-1", kubeadm_cluster(1).machines["node-1"].pki.describe())

    assert missing_names(worker, CertificateSettings(api_server_names=("lb",))) == {}


def test_a_key_has_the_configured_algorithm_and_not_that_of_the_old_key():
    assert issuing.new_key(Pair("old").private.public_key(), KeyAlgorithm.RSA_2048).key_size == 2048


def test_a_copy_depends_on_the_old_ca_unless_it_only_trusts_and_also_trusts_the_new_one():
    old, new = Pair("old"), Pair("new")
    held = {
        "a/Secret/client": Pair("client", old).pem + new.pem,
        "a/ConfigMap/only-old": old.pem,
        "a/ConfigMap/both": old.pem + new.pem,
        "a/Secret/chain": Pair("server", new).pem + Pair("new", old, ca=True, key=new.private).pem,
        "kube-public/ConfigMap/cluster-info": old.pem,
    }

    copies = find_copies(sections(list_copies(held)), *parse_certificates((old.pem + new.pem).decode()))

    assert copies == ["a/ConfigMap/only-old", "a/Secret/client"]

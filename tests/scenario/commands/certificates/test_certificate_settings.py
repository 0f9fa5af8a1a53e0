"""New certificates follow kubeadm's configuration and the addresses in the manifests."""

import pytest

from orchestrator.commands.certificates.facts import ADMIN_CONF
from tests.fakes.pki import CLIENT, MANIFESTS, PKI
from tests.scenario.commands.certificates.checks import RENEW, REPLACE, days_left, with_web

SERVER, ETCD = f"{PKI}/apiserver.crt", f"{PKI}/etcd/server.crt"


def certificate(cluster, path):
    return cluster.machines["cp-1"].pki.certificates(path)[0]


@pytest.mark.parametrize("words", [RENEW, REPLACE], ids=["renew", "replace-ca"])
def test_cert_sans_and_a_new_address_of_etcd_are_added_and_no_name_is_lost(operate, words):
    cluster = with_web(1)
    cluster.stored += "apiServer: {certSANs: [API.example.com, 'fd00::7', 'no name']}"
    cluster.machines["cp-1"].files[f"{MANIFESTS}/etcd.yaml"] += (
        b"    - --advertise-client-urls=https://198.18.0.77:2379\n"
    )
    before = {path: certificate(cluster, path).alternative_names for path in (SERVER, ETCD)}

    said = operate(cluster)(*words).err

    assert certificate(cluster, SERVER).alternative_names == (*before[SERVER], "api.example.com", "fd00::7")
    assert certificate(cluster, ETCD).alternative_names == (*before[ETCD], "198.18.0.77")
    assert all(name in said for name in ("api.example.com", "198.18.0.77", "no name"))


@pytest.mark.parametrize(("words", "ca_days"), [(RENEW, 650), (REPLACE, 1000)], ids=["renew", "replace-ca"])
def test_validity_periods_and_the_key_algorithm_are_applied(operate, words, ca_days):
    cluster = with_web(1, days=(-350, 15))
    cluster.stored += "certificateValidityPeriod: 2160h0m0s\ncaCertificateValidityPeriod: 24000h\n"
    cluster.stored += "encryptionAlgorithm: ECDSA-P384\n"

    operate(cluster)(*words)

    paths = (SERVER, ADMIN_CONF, CLIENT, f"{PKI}/ca.crt")
    assert [days_left(cluster, "cp-1", path) for path in paths] == [90, 90, 365, ca_days]
    assert certificate(cluster, SERVER).parsed.public_key().curve.name == "secp384r1"


@pytest.mark.parametrize(("days", "text"), [((-400, -35), ""), ((-165, 200), "certificateValidityPeriod: 90d")])
def test_a_configuration_that_cannot_be_read_is_reported_and_does_not_block_a_renewal(operate, days, text):
    cluster = with_web(1, days=days)
    cluster.stored += text

    said = operate(cluster)(*RENEW, "--via", "cp-1").err

    assert "kubeadm-config" in said
    assert days_left(cluster, "cp-1", SERVER) == 365


@pytest.mark.parametrize(("flags", "code"), [((), 0), (("--dry-run",), 3)])
def test_the_result_lists_only_the_nodes_that_are_renewed(operate, flags, code):
    result = operate(with_web(1, days=(-350, 15)))(*RENEW, "node-1", *flags, code=code).out

    assert [line.split()[0] for line in result.splitlines() if line.startswith("node/")] == ["node/node-1"]

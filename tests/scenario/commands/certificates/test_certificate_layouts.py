"""`certificates`, `renew` and `replace-ca` where the certificates are not in kubeadm's default directory."""

import pytest

from tests.fakes.crash import Life
from tests.fakes.pki import PKI
from tests.scenario.commands.certificates.checks import RENEW, REPLACE, assert_replaced, days_left, files_of, with_web

KUBESPRAY, MINIKUBE = "/etc/kubernetes/ssl", "/var/lib/minikube/certs"


@pytest.mark.parametrize("pki", [KUBESPRAY, MINIKUBE])
def test_certificates_are_listed_and_renewed_in_the_hosts_directory(operate, pki):
    cluster = with_web(1, directory=pki)
    run = operate(cluster)

    listed = run("certificates").out
    said = run(*RENEW).err

    assert " etcd/server.crt " in listed
    assert days_left(cluster, "cp-1", f"{pki}/etcd/server.crt") == 365
    assert ("minikube start" in said) is (pki == MINIKUBE)


@pytest.mark.lab_full
@pytest.mark.parametrize("link", ["", PKI])
def test_cas_are_replaced_on_kubespray_whichever_path_the_manifests_use(operate, link):
    cluster, broken = with_web(directory=KUBESPRAY, link=link), set()
    run, before = operate(cluster), files_of(cluster)

    run(*REPLACE, life=Life(each=lambda: broken.update(cluster.pki.broken_links())))

    assert broken == set()
    assert_replaced(cluster, run, before)


def test_minikubes_own_ca_is_refused_and_the_suggested_others_are_replaced(operate):
    cluster = with_web(1, directory=MINIKUBE)
    run, before = operate(cluster), files_of(cluster)["cp-1"]

    refusal = run(*REPLACE, code=20).err
    changes = list(cluster.changes)
    run(*REPLACE, "--only", refusal.partition("--only ")[2].split()[0])

    cas = ("ca.crt", "etcd/ca.crt", "front-proxy-ca.crt", "sa.pub")
    same = [
        name for name in cas if cluster.machines["cp-1"].files[f"{MINIKUBE}/{name}"] == before[f"{MINIKUBE}/{name}"]
    ]
    assert "minikube start" in refusal
    assert (changes, same) == ([], ["ca.crt"])


def test_an_expired_ca_of_minikube_is_left_to_minikube(operate):
    cluster = with_web(1, directory=MINIKUBE, days=(-400, -35), ca_days=(-3685, -35))

    assert "hint: minikube start" in operate(cluster)(*RENEW, "--via", "cp-1", code=20).err

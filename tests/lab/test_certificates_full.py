"""Renewals and new CAs on dedicated clusters: API availability, kill -9, and fully expired clusters."""

import shutil
import time

import pytest

from lab import progress
from lab.state import Shape
from lab.upgrades.asking import LEADER_CHANGED
from tests.lab import certifying
from tests.lab.certifying import RENEW, REPLACE, asked, by_file, run, runs_a_new_pod, share_kubeconfig, status_for
from tests.lab.upgrading import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]

LEFT = """
{ iptables-save | grep ORCHESTRATOR; ls -d /etc/kubernetes/next-authorities* /etc/kubernetes/pki/ca-signer.crt
  find /etc/kubernetes /var/lib/kubelet/pki -name '*.orchestrator'; } 2> /dev/null || true
"""
MANIFESTS = "cat /etc/kubernetes/manifests/*.yaml | sha256sum"
# `kubeadm init` ten years ago: the same key, in an expired certificate.
EXPIRE_CA = """
cd /etc/kubernetes/pki
openssl x509 -in ca.crt -signkey ca.key -days 0 2> /dev/null
"""


def cluster_of(name, shape, home):
    with own_cluster(name, home, shape=shape) as site:
        certifying.with_own_kubeconfig(site.command)
        yield site


def assert_only_new_cas(site, old_kubeconfig, before):
    cas = {each["subject"] for each in before.values() if each["authority"]}
    assert [place for place, each in by_file(site.command).items() if each["issuer"] in cas] == []
    assert status_for(old_kubeconfig) == 401
    assert status_for(site.command.kubeconfig) == 200
    assert [site.access.ssh(node, LEFT) for node in site.planes] == [""] * len(site.planes)
    assert runs_a_new_pod(site)


def renew_when_all_have_expired(site, tmp_path):
    """A user who has never run the tool, and whose kubeconfig has expired, passes one control plane node."""
    certifying.expire_all_certificates(site)
    certifying.power_cycle(site)
    newcomer = site.operator(tmp_path / "newcomer")
    newcomer.kubeconfig, site.command = site.command.kubeconfig, newcomer
    for node in site.nodes:
        site.access.ssh(node, "! openssl x509 -checkend 0 -in /var/lib/kubelet/pki/kubelet-client-current.pem")

    began = time.monotonic()
    run(site, *RENEW, "--via", site.plane)
    took_s = time.monotonic() - began

    progress.say(f"{len(site.planes)} control plane nodes, all certificates expired: back after {took_s:.0f} s")
    assert all(site.real.ready(node) == "True" for node in (*site.planes, *site.workers))
    assert runs_a_new_pod(site)
    site.command("certificates", "--expires-within", "300d", "--ssh")


class TestThreeControlPlanes:
    @pytest.fixture(scope="class")
    @classmethod
    def site(cls, tmp_path_factory):
        for site in cluster_of("certs-ha", Shape(3, 1), tmp_path_factory.mktemp("certs-ha")):
            certifying.start_pods(site)
            yield site

    def test_no_request_fails_in_a_renewal(self, site):
        before = by_file(site.command)

        with asked(site, "renew") as answers:
            run(site, *RENEW)

        after = by_file(site.command)
        servers = [(node, "/etc/kubernetes/pki/apiserver.crt") for node in site.planes]
        assert all(after[server]["ends"] > before[server]["ends"] for server in servers)
        assert {client: str(each) for client, each in answers.items() if each.failures} == {}

    def test_only_leader_changes_fail_requests_while_the_cas_are_replaced(self, site, tmp_path):
        before, old = by_file(site.command), tmp_path / "old"
        shutil.copy(site.command.kubeconfig, old)

        with asked(site, "replace-ca") as answers:
            run(site, *REPLACE)

        assert_only_new_cas(site, old, before)
        failures = sorted(failure for each in answers.values() for failure in each.failures)
        assert {failure.said for failure in failures} <= {LEADER_CHANGED}
        # At most two short bursts: etcd's leader restarts to trust the new CA, and again to drop the old one.
        times = [failure.asked_at for failure in failures]
        assert [at for at in times if times[0] + 5 < at < times[-1] - 5] == []

    def test_a_fully_expired_cluster_is_recovered(self, site, tmp_path):
        renew_when_all_have_expired(site, tmp_path)


class TestOneControlPlane:
    @pytest.fixture(scope="class")
    @classmethod
    def site(cls, tmp_path_factory):
        yield from cluster_of("certs-one", Shape(1, 1), tmp_path_factory.mktemp("certs-one"))

    def test_a_fully_expired_cluster_is_recovered(self, site, tmp_path):
        renew_when_all_have_expired(site, tmp_path)

    def test_a_renewal_is_resumed_after_a_kill_in_each_step(self, site):
        before, reader = by_file(site.command), certifying.start_static_pod(site)

        killed = certifying.killed_at_each_step(site.command, RENEW)

        share_kubeconfig(site)
        same = [path for (node, path), each in by_file(site.command).items() if each == before[node, path]]
        actions = {step.rpartition("/")[2] for step in killed}
        assert actions >= {"certificates.write", "certificates.restart"}
        assert site.real.read("pod", reader)["status"]["containerStatuses"][0]["restartCount"] == 1
        assert [path for path in same if not path.endswith("ca.crt") and "/kubelet/" not in path] == []

    def test_a_replacement_is_resumed_after_a_kill_in_each_step_and_can_pause(self, site, tmp_path):
        before, old, manifests = by_file(site.command), tmp_path / "old", site.access.ssh(site.plane, MANIFESTS)
        shutil.copy(site.command.kubeconfig, old)
        token = certifying.token_secret(site)

        killed = certifying.killed_at_each_step(site.command, (*REPLACE, "--keep-old"))
        site.real.kubectl("get", "nodes")  # with the old CA and the old certificate
        assert status_for(old, token=token) == 200
        killed += certifying.killed_at_each_step(site.command, REPLACE)

        progress.say(f"replace-ca was killed in {len(killed)} steps")
        assert "certificate signed by unknown authority" in site.real.attempt("get", "nodes").stderr
        share_kubeconfig(site)
        assert_only_new_cas(site, old, before)
        assert (status_for(old, token=token), status_for(old, token=certifying.token_secret(site))) == (401, 200)
        assert site.access.ssh(site.plane, MANIFESTS) == manifests
        assert len(killed) >= 20

    def test_an_expired_ca_is_replaced_without_the_api(self, site, tmp_path):
        before, old = by_file(site.command), tmp_path / "old"
        shutil.copy(site.command.kubeconfig, old)
        ca = site.access.ssh(site.plane, EXPIRE_CA)
        for node in site.nodes:
            site.access.ssh(node, f"cat > /etc/kubernetes/pki/ca.crt <<'END'\n{ca}\nEND\n")
        certifying.power_cycle(site)

        refusal = site.command(*RENEW, code=20).stderr
        run(site, *REPLACE)

        assert "certificates replace-ca" in refusal
        assert_only_new_cas(site, old, before)

"""`renew` and `replace-ca` on real nodes, in the situations in which people have lost data or access."""

import base64
import json
import shlex
import shutil
from datetime import UTC, datetime, timedelta

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from lab.state import Shape
from tests.lab import certifying
from tests.lab.certifying import RENEW, REPLACE, by_file, run, runs_a_new_pod, status_for
from tests.lab.imitating import imitation
from tests.lab.real import Place, deployment, ready, serving, starts, until
from tests.lab.upgrading import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]

PKI = "/etc/kubernetes/pki"
KUBELET_SERVER = "/var/lib/kubelet/pki/kubelet-server-current.pem"
ALARM = f"""
cd {PKI}/etcd
curl -sS --fail --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key \
  https://127.0.0.1:2379/v3/maintenance/alarm -d '{{"action": "%s", "memberID": "1", "alarm": "NOSPACE"}}'
"""
# What kind leaves after a restart of Docker: etcd's certificate lacks the address that the member advertises.
ONLY_LOOPBACK = f"""
cd {PKI}/etcd
printf 'subjectAltName=IP:127.0.0.1\\nextendedKeyUsage=serverAuth,clientAuth\\n' > /root/extensions
openssl req -new -key server.key -subj /CN=etcd |
  openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 7 -days 30 -extfile /root/extensions -out server.crt
"""


def certificate(site, node, path):
    return x509.load_pem_x509_certificate(site.access.ssh(node, f"openssl x509 -in {path}").encode())


def names_in(found):
    return {str(name.value) for name in found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value}


def configure(site, **settings):
    """Change kubeadm's ClusterConfiguration."""
    stored = site.real.read("-n", "kube-system", "configmap", "kubeadm-config")["data"]["ClusterConfiguration"]
    patch = {"data": {"ClusterConfiguration": yaml.safe_dump(yaml.safe_load(stored) | settings)}}
    site.real.kubectl("-n", "kube-system", "patch", "configmap", "kubeadm-config", "-p", json.dumps(patch))


def with_volume(name, source):
    spec = serving(name) | {"volumes": [{"name": "data", **source}]}
    spec["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    return deployment(name, 1, spec)


def namespace_with(site, name, *deployments):
    site.real.kubectl("create", "namespace", name)
    place = Place(site.real, name)
    place.create(*deployments)
    place.until_ready(len(deployments))
    return place


def pod_ids(*places):
    pods = (pod["metadata"] for place in places for pod in place.read("pods")["items"])
    return {pod["labels"]["app"]: pod["uid"] for pod in pods if "deletionTimestamp" not in pod}


def restart_in_place(site, place, app):
    """Stop a workload's container, as the suggested `crictl stop` does. These nodes have no crictl."""
    [pod] = place.read("pods", "-l", f"app={app}")["items"]
    container = pod["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]
    site.access.ssh(pod["spec"]["nodeName"], f"ctr -n k8s.io tasks kill {container}")

    def is_back():
        now = place.read("pod", pod["metadata"]["name"])
        return starts(now) > starts(pod) and ready(now)

    until(f"the new container of {app}", is_back)


def bootstrap_serving_certificate(site, node):
    """Have a kubelet ask for its serving certificate, and approve that."""
    site.access.ssh(node, "echo 'serverTLSBootstrap: true' >> /var/lib/kubelet/config.yaml; systemctl restart kubelet")
    selector = "--field-selector=spec.signerName=kubernetes.io/kubelet-serving"
    until("the kubelet's request", lambda: site.real.read("csr", selector)["items"])
    site.real.kubectl("certificate", "approve", *site.real.kubectl("get", "csr", selector, "-o", "name").split())
    until("the certificate", lambda: site.access.ssh(node, f"ls {KUBELET_SERVER} 2> /dev/null || true"))


def dated_tomorrow(site):
    """Return the cluster's CA as a host with a fast clock would have created it."""
    old = certificate(site, site.plane, f"{PKI}/ca.crt")
    key = serialization.load_pem_private_key(site.access.ssh(site.plane, f"cat {PKI}/ca.key").encode(), None)
    valid_from = datetime.now(UTC) + timedelta(days=1)
    builder = x509.CertificateBuilder(
        old.issuer, old.subject, key.public_key(), 1, valid_from, old.not_valid_after_utc, list(old.extensions)
    )
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


class TestOneCluster:
    @pytest.fixture(scope="class")
    @classmethod
    def site(cls, tmp_path_factory):
        with own_cluster("certs-field", tmp_path_factory.mktemp("certs"), shape=Shape(1, 1), packages="none") as site:
            certifying.with_own_kubeconfig(site.command)
            yield site

    def test_renew_is_refused_while_etcd_is_out_of_space(self, site):
        before = by_file(site.command)
        site.access.ssh(site.plane, ALARM % "ACTIVATE")

        try:
            refusal = site.command(*RENEW, code=20).stderr
        finally:
            site.access.ssh(site.plane, ALARM % "DEACTIVATE")

        assert "etcd disarm" in refusal
        assert by_file(site.command) == before

    def test_renew_applies_kubeadms_configuration_and_adds_the_address_of_etcd(self, site):
        of_etcd = names_in(certificate(site, site.plane, f"{PKI}/etcd/server.crt")) - {"localhost", "::1", site.plane}
        of_server = names_in(certificate(site, site.plane, f"{PKI}/apiserver.crt"))
        site.access.ssh(site.plane, ONLY_LOOPBACK)
        added = {"certSANs": ["api.example.com", "198.18.7.7"]}
        configure(site, apiServer=added, certificateValidityPeriod="2160h", encryptionAlgorithm="ECDSA-P256")

        run(site, *RENEW)

        server = certificate(site, site.plane, f"{PKI}/apiserver.crt")
        assert names_in(server) == of_server | set(added["certSANs"])
        assert (server.not_valid_after_utc - server.not_valid_before_utc).days == 90
        assert server.public_key().curve.name == "secp256r1"
        assert names_in(certificate(site, site.plane, f"{PKI}/etcd/server.crt")) == of_etcd
        site.command("etcd", "status", "--ssh")

    def test_replace_ca_keeps_data_lists_copies_and_is_finished_by_the_printed_command(self, site, tmp_path):
        site.real.kubectl("taint", "node", site.plane, "node-role.kubernetes.io/control-plane-")
        host_path = {"hostPath": {"path": "/mnt/notes", "type": "DirectoryOrCreate"}}
        applications = [with_volume("cache", {"emptyDir": {}}), with_volume("notes", host_path)]
        shop = namespace_with(site, "shop", *applications, deployment("web", 1, serving("web")))
        hard = namespace_with(site, "hard", deployment("legacy", 1, serving("legacy")))
        site.real.kubectl("label", "namespace", "hard", "pod-security.kubernetes.io/enforce=restricted")
        shop.kubectl("exec", "deploy/cache", "--", "/bin/sh", "-c", "echo paid > /data/orders")
        client = site.access.ssh(site.plane, f"cat {PKI}/etcd/healthcheck-client.*")
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "etcd-client"}}
        shop.create(secret | {"data": {"pem": base64.b64encode(client.encode()).decode()}})
        bootstrap_serving_certificate(site, site.workers[0])
        before, of_ci = pod_ids(shop, hard), shutil.copy(site.command.kubeconfig, tmp_path / "ci")

        paused = run(site, *REPLACE, "--keep-old")
        accepted_meanwhile = status_for(of_ci)
        printed = paused.partition("remove the old CAs with:\n")[2].splitlines()[0]
        finished = run(site, *shlex.split(printed)[1:], "--yes")

        after = pod_ids(shop, hard)
        assert (accepted_meanwhile, status_for(of_ci)) == (200, 401)
        assert [app for app in before if after[app] != before[app]] == ["web"]
        assert shop.kubectl("exec", "deploy/cache", "--", "/bin/busybox", "cat", "/data/orders").strip() == "paid"
        listed = ["shop/Deployment/cache", "shop/Deployment/notes", "hard/Deployment/legacy", "Secret/etcd-client"]
        assert [name for name in listed if name in paused] == listed
        assert [name for name in listed if name in finished] == listed
        new_ca = certificate(site, site.plane, f"{PKI}/ca.crt")
        certificate(site, site.workers[0], KUBELET_SERVER).verify_directly_issued_by(new_ca)

    def test_a_ca_that_is_not_valid_yet_is_reported_and_replaced(self, site):
        future = dated_tomorrow(site)
        for node in site.nodes:
            site.access.ssh(node, f"cat > {PKI}/ca.crt <<'END'\n{future}END\n")
        certifying.power_cycle(site)

        check = site.command("certificates", "--expires-within", "1d", "--ssh", code=20).stderr
        refusal = site.command(*RENEW, code=20).stderr
        run(site, *REPLACE)

        assert "certificates replace-ca" in check
        assert "certificates replace-ca" in refusal
        site.command("certificates", "--expires-within", "1d", "--ssh")
        assert runs_a_new_pod(site)


def test_kubesprays_cas_are_replaced_and_a_container_restart_in_the_pause_is_enough(tmp_path):
    with imitation("kubespray", tmp_path, name="certs-spray") as site:
        old = shutil.copy(certifying.with_own_kubeconfig(site.command).kubeconfig, tmp_path / "old")
        shop = namespace_with(site, "shop", with_volume("cache", {"emptyDir": {}}))
        shop.kubectl("exec", "deploy/cache", "--", "/bin/sh", "-c", "echo paid > /data/orders")

        paused = run(site, *REPLACE, "--keep-old")
        restart_in_place(site, shop, "cache")
        finished = run(site, *REPLACE)

        assert ("shop/Deployment/cache" in paused, "shop/Deployment/cache" in finished) == (True, False)
        assert shop.kubectl("exec", "deploy/cache", "--", "/bin/busybox", "cat", "/data/orders").strip() == "paid"
        assert (status_for(old), status_for(site.command.kubeconfig)) == (401, 200)
        assert site.access.ssh(site.plane, f"readlink {PKI}").strip() == "/etc/kubernetes/ssl"
        assert runs_a_new_pod(site)


def test_minikubes_own_ca_is_refused_and_the_others_are_replaced(tmp_path):
    with imitation("minikube", tmp_path, name="certs-mini", shape=Shape(1, 0)) as site:
        digests = "cd /var/lib/minikube/certs; sha256sum ca.crt etcd/ca.crt front-proxy-ca.crt sa.pub"
        before = site.access.ssh(site.plane, digests).splitlines()
        words = ("certificates", "replace-ca", "--yes", "--log-format", "json")

        refusal = certifying.with_own_kubeconfig(site.command)(*words, code=20).stderr
        run(site, *words, "--only", "etcd,front-proxy,service-accounts")

        after = site.access.ssh(site.plane, digests).splitlines()
        assert "--only etcd,front-proxy,service-accounts" in refusal
        assert [line.split()[1] for line in after if line in before] == ["ca.crt"]
        assert runs_a_new_pod(site)

"""Manual edits of static pods, against the real kubeadm of two versions."""

import json
from datetime import datetime

import pytest

from lab import versions
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_host
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.kubeadm.edits import objects, patches, survey
from orchestrator.maintenance.kubeadm.edits.settings import describe
from tests.fakes.kubeadmhost import NEW, NODE, KubeadmHost

ENCRYPTION = "--encryption-provider-config=/etc/enc/keys.yaml"
PROBES = ("livenessProbe", "readinessProbe", "startupProbe")
SIDECAR = {"name": "kms", "image": "example.org/kms:1", "env": [{"name": "TOKEN", "value": "hunter2"}]}


@pytest.fixture
def host(tmp_path):
    made = KubeadmHost(tmp_path)
    made.program("kubectl", "exit 1")  # it only parses files
    made.write_manifests()
    return made


def replace_flag(container, old, new):
    container["command"] = [word for word in container["command"] if not word.startswith(old)] + new


def encrypt(it):
    it.container["command"].insert(1, ENCRYPTION)
    it.container["volumeMounts"].append({"name": "enc", "mountPath": "/etc/enc", "readOnly": False})
    it.spec["volumes"].append({"name": "enc", "hostPath": {"path": "/etc/enc", "type": "DirectoryOrCreate"}})


def customize_api_server(it):
    encrypt(it)
    replace_flag(it.container, "--authorization-mode", ["--authorization-mode", "Node,Webhook,RBAC"])
    replace_flag(it.container, "--service-account-issuer", [f"--service-account-issuer={n}" for n in ("z", "a")])
    replace_flag(it.container, "--enable-bootstrap-token-auth", [])
    it.container["resources"]["requests"]["cpu"] = 0.5
    it.container["livenessProbe"]["failureThreshold"] = 20
    it.container["ports"] = [{"containerPort": 9000}]
    it.spec["containers"].append(SIDECAR)


def customize_etcd(it):
    replace_flag(it.container, "--listen-metrics-urls", ["--listen-metrics-urls=http://0.0.0.0:2381"])
    replace_flag(it.container, "--initial-cluster", ["--initial-cluster=a=b,c=d", "--initial-cluster-state=existing"])
    del it.container["startupProbe"]


def upgraded(host, component):
    """Upgrade all manifests with patches for their edits, and return one component's container."""
    found = host.compare()
    host.install(NEW)
    host.save(patches.patch_files(found.edits, host.kubeadm()[0].render(found.planned, {}), {}))
    host.write_manifests(patches.SAVED_PATCH_DIR)
    return host.pod(component)["spec"]["containers"][0]


def test_unedited_manifests_have_no_edits_even_for_the_next_kubeadm(host):
    before = host.compare()
    host.install(NEW)

    assert (before.edits, host.compare().edits) == ((), ())
    assert set(before.planned) == {"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"}
    assert not list(host.path("/var/tmp").iterdir())


@pytest.mark.lab_full
@pytest.mark.parametrize("version", ["1.21.2", "1.23.6", "1.24.3", "1.25.3", "1.29.4", "1.30.3", "1.31.4", "1.32.3"])
def test_older_kubeadm_renders_everything_and_changes_no_file(host, version):
    host.install(version)
    api_version = "v1beta2" if versions.before(version, 22) else "v1beta3"
    host.configuration["apiVersion"] = f"kubeadm.k8s.io/{api_version}"
    host.write_manifests()
    host.edit("etcd", lambda it: it.container["command"].append("--quota-backend-bytes=8589934592"))
    host.edit("kube-apiserver", encrypt)
    before = host.tree()

    found = host.compare()
    addons = host.kubeadm()[0].render(["coredns", "kube-proxy"], {})

    assert (len(found.planned), len(found.keepable), found.unkeepable) == (4, 4, ())
    assert (addons["coredns"]["kind"], addons["kube-proxy"]["kind"]) == ("Deployment", "DaemonSet")
    assert {target for listed in objects.ADDON_OBJECTS.values() for target in listed} <= set(addons)
    assert host.tree() == before


@pytest.mark.lab_full
@pytest.mark.parametrize("has_ca_key", [True, False])
def test_certificates_are_those_that_kubeadm_lists(host, has_ca_key):
    host.do("for phase in certs kubeconfig; do kubeadm init phase $phase all --config /root/kubeadm.yaml; done")
    if not has_ca_key:
        host.path("/etc/kubernetes/pki/ca.key").unlink()
    host.path("/etc/kubernetes/admin.conf").rename(host.path("/root/admin.conf"))  # so that kubeadm asks no server
    report = json.loads(host.do("kubeadm certs check-expiration --config /root/kubeadm.yaml -o json"))
    listed = [each for each in (*report["certificates"], *report["certificateAuthorities"]) if not each["missing"]]

    answer = host.do(queries.EXAMINE.script)

    found = parse_host(NODE, answer)
    assert (found.certificates_error, "PRIVATE" in answer) == ("", False)
    assert {(each.name, each.expires, each.external) for each in found.certificates} == {
        (each["name"], datetime.fromisoformat(each["expirationDate"]).timestamp(), each["externallyManaged"])
        for each in listed
    }


@pytest.mark.lab_full
def test_newer_etcd_that_a_rollback_has_kept_is_not_an_edit(host):
    path = "/etc/kubernetes/manifests/etcd.yaml"
    host.install("1.34.3")
    host.write_manifests()
    newer_etcd = host.read(path)
    host.install("1.33.4")
    host.write_manifests()
    host.write(path, newer_etcd)

    found = host.compare()

    assert "--watch-progress-notify-interval" in newer_etcd
    assert (found.problem, found.edits, found.unkeepable) == ("", (), ())


def test_edits_survive_the_next_kubeadm_along_with_its_own_changes(host):
    host.edit("kube-apiserver", customize_api_server)
    host.edit("etcd", customize_etcd)
    found = host.compare()

    upgraded(host, "etcd")

    assert describe(found.edits) == [
        "etcd",
        "  --listen-metrics-urls=http://0.0.0.0:2381 (kubeadm: http://127.0.0.1:2381)",
        "  startupProbe removed",
        "kube-apiserver",
        f"  {ENCRYPTION}",
        "  --authorization-mode=Node,Webhook,RBAC (kubeadm: Node,RBAC)",
        "  --service-account-issuer=z,a (kubeadm: https://kubernetes.default.svc.cluster.local)",
        "  livenessProbe.failureThreshold: 20 (kubeadm: 8)",
        "  resources.requests.cpu: 0.5 (kubeadm: 250m)",
        "  volumeMounts[/etc/enc]",
        "  ports[containerPort=9000]",
        "  containers[kms]",
        "  volumes[enc]",
        "  --enable-bootstrap-token-auth removed",
    ]
    assert found.unkeepable == ()
    assert [edit for edit in found.edits if not edit.is_present_in(host.pod(edit.target))] == []
    server, sidecar = host.pod("kube-apiserver")["spec"]["containers"]
    assert (server["image"].rpartition(":v")[2], sidecar["env"]) == (NEW, SIDECAR["env"])
    assert [word for word in server["command"] if "authorization" in word] == ["--authorization-mode=Node,Webhook,RBAC"]
    assert [port.get("name") for port in server["ports"]] == ["probe-port", None]
    assert "--feature-gates=InitialCorruptCheck=true" in host.pod("etcd")["spec"]["containers"][0]["command"]
    assert {(edit.target, edit.path) for edit in host.compare().edits} == {(e.target, e.path) for e in found.edits}


@pytest.mark.lab_full
def test_edited_flag_of_etcd_3_5_replaces_its_successor(host):
    flags = ["--experimental-watch-progress-notify-interval=10s", "--experimental-initial-corrupt-check=false"]
    host.edit("etcd", lambda it: replace_flag(it.container, "--experimental", flags))

    words = upgraded(host, "etcd")["command"]

    assert sorted(word for word in words if "notify" in word or "orrupt" in word) == sorted(flags)


@pytest.mark.lab_full
def test_other_port_and_admission_plugins_survive(host):
    def change(it):
        replace_flag(it.container, "--secure-port", ["--secure-port=8443"])
        replace_flag(
            it.container, "--enable-admission", ["--enable-admission-plugins=NodeRestriction,AlwaysPullImages"]
        )
        for probe in PROBES:
            it.container[probe]["httpGet"]["port"] = 8443

    host.edit("kube-apiserver", change)

    server = upgraded(host, "kube-apiserver")

    assert {"--secure-port=8443", "--enable-admission-plugins=NodeRestriction,AlwaysPullImages"} <= {*server["command"]}
    assert {server[probe]["httpGet"]["port"] for probe in PROBES} == {8443}


@pytest.mark.lab_full
def test_edit_that_is_also_in_the_configuration_or_a_patch_is_not_reported(host):
    host.edit("kube-apiserver", encrypt)
    host.edit("kube-scheduler", lambda it: it.spec.update(dnsPolicy="Default"))
    name, _, value = ENCRYPTION.removeprefix("--").partition("=")
    volume = {"name": "enc", "hostPath": "/etc/enc", "mountPath": "/etc/enc", "pathType": "DirectoryOrCreate"}
    host.configuration["apiServer"] = {"extraArgs": [{"name": name, "value": value}], "extraVolumes": [volume]}
    host.write("/etc/my patches/kube-scheduler.yaml", "spec: {dnsPolicy: Default}\n")

    assert host.compare("/etc/my patches/").edits == ()


@pytest.mark.lab_full
def test_change_that_is_only_in_the_configuration_or_a_patch_is_left_to_the_upgrade(host):
    host.configuration["scheduler"] = {"extraArgs": [{"name": "bind-address", "value": "0.0.0.0"}]}
    host.write("/patches/etcd.yaml", "spec: {containers: [{name: etcd, resources: {limits: {memory: 1Gi}}}]}\n")

    assert host.compare("/patches").edits == ()


@pytest.mark.lab_full
def test_edits_that_kubeadm_drops_in_spite_of_a_patch_are_reported(host):
    host.edit("kube-scheduler", lambda it: it.container.update(image="example.org/kube-scheduler:v1.33.4", typo=1))
    host.edit("etcd", lambda it: it.container["command"].append("--quota-backend-bytes=8589934592"))

    found = host.compare()

    assert {edit.name for edit in found.unkeepable} == {"image", "typo"}
    assert [edit.name for edit in found.keepable] == ["--quota-backend-bytes"]


@pytest.mark.lab_full
def test_patch_fails_instead_of_replacing_another_flag(host):
    host.edit("etcd", customize_etcd)
    found = host.compare()
    files = patches.patch_files(found.edits, found.planned, {})
    host.configuration["etcd"] = {"local": {"extraArgs": [{"name": "heartbeat-interval", "value": "200"}]}}

    with pytest.raises(FactUnreadable, match="test failed"):
        survey.render_with_patches(host.kubeadm()[0], found.edits, files)


def test_error_about_a_patch_does_not_quote_it(host):
    host.write("/patches/etcd+json.yaml", "[{op: replace, path: /no/such/field, value: hunter2}]\n")
    host.write("/broken/etcd.yaml", "password: hunter2\n  oops: [\n")

    for directory in ("/patches", "/broken"):
        with pytest.raises(FactUnreadable, match="etcd") as raised:
            host.compare(directory)
        assert "hunter2" not in str(raised.value)

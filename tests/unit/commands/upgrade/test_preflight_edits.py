"""Preflight checks of manual edits."""

from dataclasses import replace

import pytest
import yaml

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.commands.upgrade.facts import ClusterEdits
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.edits.settings import KUBELET, Edit
from orchestrator.maintenance.kubeadm.edits.survey import FoundEdits
from orchestrator.maintenance.preflight import Severity, findings_text
from tests.fakes.situations import CONFIG, CONFIGURATION, found, only, plane, situation, worker
from tests.fakes.static_pods import static_pod

SERVER = "kube-apiserver"
KEYS = "--encryption-provider-config=/etc/enc/keys.yaml"
ENV = ("spec", "containers", f"[{SERVER}]", "env")
AUDIT = Edit(SERVER, ("--audit-log-path",), ["/var/log/audit"])


def test_edit_is_listed_once_for_all_nodes_that_share_it():
    own = Edit("etcd", ("--quota-backend-bytes",), ["1"])
    nodes = {"cp1": FoundEdits((AUDIT, own)), "cp2": FoundEdits((AUDIT,))}

    text = findings_text(found(situation(plane(), plane("cp2"), edits=ClusterEdits(nodes)), "EditedManifests"), ())

    assert (text.count("--audit-log-path"), text.count("--quota-backend-bytes")) == (1, 1)
    assert ("(cp1, cp2)" in text, "(cp1)" in text) == (True, True)


@pytest.mark.parametrize(
    ("edit", "hint"),
    [
        (Edit("coredns", ("spec", "template", "spec", "containers", "[coredns]", "image"), "mine"), "imageRepository"),
        (Edit("coredns", ("spec", "typo"), 5), "spelling"),
    ],
)
def test_edit_that_no_patch_can_keep_blocks_the_upgrade_even_with_keep_edits(edit, hint):
    made = situation(edits=ClusterEdits(addons=FoundEdits((edit,), (edit,))), keeps_edits=True)

    assert hint in only(made, "EditedAddons").remedy


@pytest.mark.parametrize(
    ("change", "check"),
    [
        (Edit(SERVER, ("--advertise-address",), ["198.18.0.11"], ["198.18.0.13"]), "NewAddress"),
        (Edit(SERVER, (*ENV, "[HTTPS_PROXY]"), None, {"name": "HTTPS_PROXY", "value": "http://p"}), "NewAddress"),
        (Edit("kube-scheduler", ("--bind-address",), ["127.0.0.1"], ["0.0.0.0"]), "WillChange"),
        (Edit(SERVER, ("--v",), None, ["2"]), "WillChange"),
    ],
)
def test_change_from_kubeadms_configuration_is_shown_and_a_new_address_is_an_error(change, check):
    made = situation(edits=ClusterEdits({"cp1": FoundEdits(changes=(change,))}), keeps_edits=True)

    [finding] = found(made)

    assert (finding.check, finding.severity is Severity.ERROR) == (check, check == "NewAddress")


def test_proxy_from_the_hosts_environment_is_refused_or_left_out():
    absent = Edit(SERVER, (*ENV, "[HTTPS_PROXY]"), None, {"name": "HTTPS_PROXY", "value": "http://me:hunter2@p"})
    made = situation(edits=ClusterEdits({"cp1": FoundEdits((absent,))}))

    assert "hunter2" not in findings_text([only(made, "NewProxy")], ())
    assert found(replace(made, keeps_edits=True), "NewProxy") == []


def test_kubelet_must_not_get_a_resolv_conf_that_its_host_lacks():
    planned = {KUBELET: {"resolvConf": "/run/systemd/resolve/resolv.conf"}}
    made = situation(edits=ClusterEdits({"w1": FoundEdits(planned=planned, has_resolved_conf=False)}))

    assert only(made, "ResolvConf").severity is Severity.FORBIDDEN
    assert found(replace(made, keeps_edits=True), "ResolvConf") == []


def test_other_address_for_kube_proxy_may_be_a_stale_endpoint():
    server = Edit(
        "configmap/kube-proxy", ("data", "kubeconfig.conf", "clusters", "[default]", "cluster", "server"), "a"
    )
    made = situation(edits=ClusterEdits(addons=FoundEdits((server,))))

    assert "controlPlaneEndpoint" in only(made, "EditedAddons").remedy


def test_dns_service_at_another_address_gets_its_own_hint():
    made = situation(edits=ClusterEdits(rejected_addons={"service/kube-dns": "spec.clusterIPs[0]: may not change"}))

    assert "dns: {disabled: true}" in only(made, "AddonRefused").remedy


def test_kubelets_cannot_keep_their_settings_without_the_clusters():
    made = situation(edits=ClusterEdits(kubelets_compared=False))

    assert found(made) == []
    assert only(replace(made, keeps_edits=True), "ManifestsNotCompared").severity is Severity.ERROR


def test_kept_settings_that_the_new_version_rejects_are_reported_with_their_file():
    flag = Edit("etcd", ("--experimental-compact-hash-check-enabled",), ["true"])
    gate = {KUBELET: {"featureGates": {"SidecarContainers": True}}}
    nodes = {"cp1": FoundEdits((flag,)), "w1": FoundEdits(planned={KUBELET: {}}, with_edits=gate)}
    made = situation(edits=ClusterEdits(nodes), to=(parse("v1.37.2"),))

    kept = replace(made, keeps_edits=True)

    assert found(made, "RemovedFlags", "RemovedFeatureGates") == []
    assert "etcd.yaml on cp1" in only(kept, "RemovedFlags").remedy
    assert f"{CONFIG} on w1" in only(kept, "RemovedFeatureGates").remedy


def server(*flags, mounts=(), sidecars=()):
    pod = yaml.safe_load(static_pod(SERVER, *flags, image=f"{SERVER}:v1.36.3", mounts=mounts))
    pod["spec"]["containers"] += [{"name": name} for name in sidecars]
    return pod


def data_settings(now, then, *, stacked=True, **changes):
    host = plane()
    manifests = {name: each for name, each in host.manifests.items() if stacked or name != "etcd"}
    host = replace(host, manifests=manifests | {SERVER: Manifest(SERVER, yaml.safe_dump(now))})
    comparison = FoundEdits(planned={SERVER: then} if then else {})
    findings = found(situation(host, worker(), edits=ClusterEdits({"cp1": comparison}), **changes), "DataSettings")
    assert all(finding.severity is Severity.FORBIDDEN for finding in findings)
    return [line for finding in findings for line in finding.detail.splitlines()]


ENCRYPTED = server(KEYS, mounts=("/etc/enc",))


@pytest.mark.parametrize(
    ("now", "then", "lost"),
    [
        (ENCRYPTED, ENCRYPTED, []),
        (server(), ENCRYPTED, []),
        (ENCRYPTED, server(mounts=("/etc/enc",)), [KEYS]),
        (ENCRYPTED, server(KEYS), ["the volume with /etc/enc/keys.yaml"]),
        (server("--etcd-prefix=/mine"), server(), ["--etcd-prefix=/mine"]),
        (server(), server("--etcd-prefix=/mine"), ["no --etcd-prefix"]),
        (server(KEYS, "--audit-log-path=/log/a", mounts=("/etc/enc", "/log")), ENCRYPTED, []),
        (server(mounts=("/run/kms",), sidecars=("kms",)), server(), []),
        (
            server(KEYS, mounts=("/etc/enc", "/run/kms"), sidecars=("kms",)),
            ENCRYPTED,
            [
                "the container kms, which may be a KMS plugin",
                "the volume at /run/kms, which may contain a KMS plugin's socket",
            ],
        ),
    ],
)
def test_settings_that_the_stored_data_depends_on_cannot_be_dropped(now, then, lost):
    assert data_settings(now, then) == lost


def test_other_etcd_servers_only_matter_without_a_member_on_the_node():
    now, then = server("--etcd-servers=https://a,https://b"), server("--etcd-servers=https://127.0.0.1")

    assert data_settings(now, then) == []
    assert data_settings(now, then, stacked=False) == ["--etcd-servers=https://a,https://b"]


def test_encryption_has_to_be_in_the_configuration_if_kubeadm_cannot_be_asked():
    configured = f"{CONFIGURATION}apiServer: {{extraArgs: [{{name: encryption-provider-config, value: x}}]}}\n"

    assert data_settings(ENCRYPTED, None) == ["--encryption-provider-config"]
    assert data_settings(ENCRYPTED, None, configuration=configured) == []


def test_kubelets_own_settings_block_the_upgrade():
    made = situation(edits=ClusterEdits({"w1": FoundEdits((Edit(KUBELET, ("maxPods",), 250, 110),))}))

    [finding] = found(made)

    assert (finding.check, finding.severity, finding.where) == ("KubeletSettings", Severity.ERROR, "w1")
    assert "maxPods: 250 (kubeadm: 110)" in finding.detail


def test_node_that_could_not_be_compared_blocks_the_upgrade():
    made = situation(edits=ClusterEdits({"cp1": FoundEdits(problem="no kubeadm", remedy="install it")}))

    failed = only(made, "ManifestsNotCompared")

    assert (failed.severity, failed.where, failed.remedy) == (Severity.ERROR, "cp1", "install it")


def test_long_list_of_edits_says_how_many_lines_need_verbose():
    edits = tuple(Edit(SERVER, (f"--flag-{number}",), ["1"]) for number in range(45))
    findings = found(situation(edits=ClusterEdits({"cp1": FoundEdits(edits)})), "EditedManifests")

    assert "... and 6 more" in findings_text(findings, (), verbose=False)
    assert "--flag-44" in findings_text(findings, ())


@pytest.mark.parametrize(("unkeepable", "flag"), [((), "--keep-edits"), ((AUDIT,), "")])
def test_keep_edits_is_only_suggested_for_edits_that_it_keeps(unkeepable, flag):
    made = situation(edits=ClusterEdits({"cp1": FoundEdits((AUDIT,), unkeepable)}))

    assert only(made, "EditedManifests").suggested_flag == flag

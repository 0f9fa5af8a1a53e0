"""What a restore checks before it stops anything: keys, binaries, health checks, and changes since the snapshot."""

import json
from types import SimpleNamespace

import pytest

from orchestrator.cluster.facts.layout import LAYOUT
from orchestrator.commands.etcd.preflight.facts import PREREQUISITES
from orchestrator.commands.etcd.restore.encryption import KeyCheck
from orchestrator.commands.etcd.restore.kubeadm_version_steps import KeepKubeadmVersion
from orchestrator.engine.plan import Done, History, Needed
from orchestrator.errors import ApiForbidden
from orchestrator.maintenance.backups.format.snapshot import examine
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.etcd.hosts import EtcdHost
from tests.fakes import boltfiles
from tests.fakes.encryption import NEW, OLD, PLAIN, SECRET, configuration, encrypted, provider
from tests.fakes.prerequisites import prerequisites
from tests.fakes.services import section
from tests.scenario.commands.etcd.restore.test_restore_cases import OURS, desk  # noqa: F401  a fixture

# ruff: noqa: F811  the fixture is imported

WITH_K1 = [(SECRET, encrypted("aescbc", "k1"))]


def configure(desk, *providers, nodes=OURS):
    for node in nodes:
        file = desk.file.with_name(f"{node}.yaml")
        file.write_text(configuration(*providers))
        desk.site.machines[node].server_flags = (f"--encryption-provider-config={file}",)


# ---- keys -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_api_down", [False, True])
def test_snapshot_from_before_a_key_rotation_is_refused_with_the_key_and_the_node(desk, is_api_down):
    desk.store(objects=WITH_K1)
    configure(desk, provider("aescbc", k2=NEW, k1=OLD))
    configure(desk, provider("aescbc", k2=NEW), nodes=["cp-2"])
    if is_api_down:
        desk.api_down()

    refusal = desk.refuses()

    assert ('"k1"' in str(refusal), "(cp-2)" in str(refusal), "cp-1" in str(refusal)) == (True, True, False)
    assert desk.prepare(accept=("undecryptable-data",)).plan.nodes() == tuple(OURS)


def test_snapshot_from_before_encryption_needs_the_identity_provider(desk):
    desk.store(objects=[(SECRET, PLAIN)])
    configure(desk, provider("aescbc", k1=OLD))

    assert "identity" in str(desk.refuses())


class KeyTestHost:
    """A host on which the temporary API server gives this answer."""

    def __init__(self, answer):
        self.answer, self.tests = answer, 0

    def run(self, argv, *, stdin=b"", **_):
        self.tests += bool(stdin)
        return SimpleNamespace(rc=0, stdout=self.answer.encode(), text="")

    def send(self, *_, **__):
        pass

    write = send


def check_keys(desk, host):
    desk.store(objects=WITH_K1)
    configure(desk, provider("aescbc", k1=NEW))
    desk.app.host = lambda _: host
    snapshot = VerifiedSnapshot(desk.file, "", examine(desk.file), None)
    hosts = {node: EtcdHost(node, api_server_etcd_urls="https://127.0.0.1:2379") for node in OURS}
    return KeyCheck(desk.app, snapshot, hosts).test_keys(desk.said.append, drill=True)


def test_different_secret_under_the_same_name_is_found_with_one_test_for_equal_files(desk):
    host = KeyTestHost(section("unreadable", "secrets", "db", text="Internal error occurred: invalid padding on input"))

    findings, _ = check_keys(desk, host)

    assert [(each.check, each.where) for each in findings] == [("UndecryptableData", node) for node in OURS]
    assert '"k1"' in findings[0].text
    assert host.tests == 1


@pytest.mark.parametrize(("answer", "warnings"), [("@@end\n", 0), ("@@missing kubectl\n", 3), ("@@failed server\n", 3)])
def test_key_test_that_cannot_run_is_only_a_warning(desk, answer, warnings):
    findings, untested = check_keys(desk, KeyTestHost(answer))

    assert (findings, len(untested)) == ([], warnings)


# ---- binaries and health checks ---------------------------------------------------------------------------------


def test_host_that_cannot_check_its_api_server_is_refused_while_the_api_is_down(desk):
    desk.site.machines["cp-3"].answers = {PREREQUISITES: lambda: prerequisites(missing=["kubectl", "curl"])}
    desk.api_down()

    assert all(word in str(desk.refuses()) for word in ("MissingBinary", "cp-3"))
    assert desk.prepare(accept=("failed-preflight",)).plan.nodes() == tuple(OURS)


def test_all_findings_are_listed_at_once_with_the_flags_that_accept_them(desk):
    desk.store(objects=WITH_K1)
    desk.site.machines["cp-3"].answers = {PREREQUISITES: lambda: prerequisites(missing=["flock"])}

    refusal = desk.refuses()

    assert refusal.with_flags == ("--accept UndecryptableData", "--accept FailedPreflight")
    assert desk.prepare(accept=("UndecryptableData", "FailedPreflight")).plan.nodes() == tuple(OURS)


# ---- changes since the snapshot ---------------------------------------------------------------------------------


def test_snapshot_from_before_a_ca_replacement_is_refused_for_that_reason(desk):
    desk.store(ca_sha256="the old CA")

    assert "CA replacement" in str(desk.refuses())
    assert any("certificates replace-ca" in text for text in desk.prepare(accept=("other-cluster",)).warnings)


def test_file_without_a_record_shows_its_old_ca_in_a_warning(desk):
    published = (b"/registry/configmaps/kube-system/kube-root-ca.crt", boltfiles.config_map(**{"ca.crt": "old"}))
    desk.store(recorded=False, objects=[published])

    assert any("certificates replace-ca" in text for text in desk.prepare().warnings)


def store_configuration(desk, version, more=""):
    text = f"apiVersion: kubeadm.k8s.io/v1beta4\nkubernetesVersion: {version}\n{more}"
    key = b"/registry/configmaps/kube-system/kubeadm-config"
    desk.store(objects=[(key, boltfiles.config_map(ClusterConfiguration=text))])
    return text


def version_steps(desk):
    return [each for each in desk.prepare().plan.steps() if each.action == "restore.version"]


class Restored:
    """The restored kubeadm-config, which does not know the operator, and the host that reads and patches it."""

    def __init__(self, site, text):
        self.site = site
        site.stored = text

    def kubeadm_configuration(self):
        raise ApiForbidden("the user is unknown", remedy="ask")

    def ask(self, node, query):
        return json.dumps({"data": {"ClusterConfiguration": self.site.stored}})

    def layout(self, _):
        return SimpleNamespace(kubectl="kubectl")

    def host(self, _):
        return self

    def run(self, argv, *, stdin, **_):
        self.site.configure(stdin)
        return SimpleNamespace(rc=0)


TRIAL = "apiServer:\n  extraArgs:\n  - {name: emulated-version, value: '1.35'}\n"


@pytest.mark.parametrize(
    ("version", "in_snapshot", "emulated"),
    [("v1.35.4", "", ""), ("v1.35.4", "", "1.35"), ("v1.36.3", TRIAL, "")],
    ids=["before-an-upgrade", "before-a-trial", "during-a-trial"],
)
def test_kubeadm_keeps_the_running_version_and_trial(desk, version, in_snapshot, emulated):
    for node in OURS if emulated else ():
        desk.tell(node, "- kube-apiserver\n", f"- kube-apiserver\n     - --emulated-version={emulated}\n")
    text, action = store_configuration(desk, version, in_snapshot), KeepKubeadmVersion()
    (planned,) = version_steps(desk)
    cluster, previous = Restored(desk.site, text), {"earlier": {}}
    before = action.decide(action.probe(cluster, planned), planned, History(previous))

    action.apply(cluster, planned, {}, SimpleNamespace(guard=lambda: None))

    assert (type(before), type(action.decide(action.probe(cluster, planned), planned, History(previous)))) == (
        Needed,
        Done,
    )
    assert (desk.site.kubernetes, desk.site.emulated("kube-apiserver")) == ("1.36.3", emulated)


def test_snapshot_of_the_running_version_needs_no_such_step(desk):
    store_configuration(desk, "v1.36.3")

    assert version_steps(desk) == []


def test_version_is_left_alone_in_the_middle_of_an_upgrade(desk):
    store_configuration(desk, "v1.35.4")
    desk.site.machines["cp-3"].manifests["kube-apiserver"] = "1.35.4"

    assert version_steps(desk) == []


def test_without_kubectl_the_version_is_a_warning(desk):
    store_configuration(desk, "v1.35.4")
    desk.site.machines["cp-1"].answers = {LAYOUT: lambda: ""}

    assert version_steps(desk) == []
    assert any("edit configmap kubeadm-config" in text for text in desk.prepare().warnings)

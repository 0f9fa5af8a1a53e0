"""`node add`: what is refused, what each step does, and where its secrets are."""

import hashlib
import json
from dataclasses import replace
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.protocols import JobStatus
from orchestrator.engine.actions import Actions, StepContext, Tools
from orchestrator.engine.plan import Blocked, Done, History
from orchestrator.errors import BadUsage, CommandFailed, LeaseLost, Refused
from orchestrator.kube.model import NodeAddress, OwnerRef, Pod
from orchestrator.maintenance.nodes.membership.add.command import AddOptions, prepare
from orchestrator.maintenance.nodes.membership.add.plan import AddRequest, undo
from orchestrator.maintenance.nodes.membership.replace.command import find_machines
from orchestrator.maintenance.rolling.provisioning import Machines
from tests.fakes.certificates import Certificates
from tests.fakes.joining import BARE, Joining, node, offers
from tests.fakes.refusals import refused_by
from tests.fakes.steps import stored
from tests.fakes.terminal import on_terminal
from tests.fakes.time import FakeClock
from tests.scenario.maintenance.kubeadm.packages.test_locations import image, program, put

PLANE = "control-plane"
#: A flag that is only in the manifest, and that the kubeadm of `Joining` cannot repeat.
ENCRYPTED = ("--encryption-provider-config=/x",)


@pytest.fixture
def world(tmp_path):
    return Joining(Certificates(tmp_path).ca_file.read_text().strip())


def prepared(world, *hosts, role="worker", **options):
    app = SimpleNamespace(reader=world, machines=world, clock=FakeClock())
    return prepare(app, AddOptions(hosts or ("ann@node-4",), role, **options), lambda _: None)


class Run:
    """A plan that is carried out step by step, without health checks and cleanup, which other tests cover."""

    def __init__(self, world, plan, guard=lambda: None):
        self.world, self.plan, self.history, self.guard = world, plan, {}, guard
        self.actions = Actions(Tools(FakeClock()))

    def __call__(self):
        for step in self.plan.steps():
            if step.action.startswith("machine."):
                self.reach(step)
        return self

    def reach(self, step):
        action = self.actions[step.action]
        now = action.probe(self.world, step)
        self.history.setdefault(step.id, stored(now))
        context = StepContext(
            "run-1", step, None, FakeClock(), lambda *_, **__: None, self.guard, before=self.history[step.id]
        )
        for _ in range(3):
            decision = action.decide(now, step, History(self.history))
            if isinstance(decision, Done):
                return
            if isinstance(decision, Blocked):
                raise Refused(decision.why, remedy=decision.remedy)
            action.apply(self.world, step, now, context)
            now = action.probe(self.world, step)
        pytest.fail(f"{step.id}: {decision}")


# ---- what is refused --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("hosts", "options", "why"),
    [
        (["-oProxyCommand=x"], {}, 'invalid host "-oProxyCommand=x"'),
        (["a b:c"], {}, 'invalid host "a b:c"'),
        (["node-4"], {"role": ""}, "--role"),
        (["node-4"], {"role": "master"}, 'invalid --role "master"'),
        (["node-4"], {"labels": ("disk",)}, 'invalid --label "disk"'),
        (["node-4"], {"taints": ("gpu=yes:Never",)}, 'invalid --taint "gpu=yes:Never"'),
        (["node-4"], {"accept": ("all",)}, 'invalid --accept "all"'),
    ],
)
def test_an_invalid_argument_is_refused_before_anything_is_asked(hosts, options, why):
    with pytest.raises(BadUsage) as refused:
        prepared(None, *hosts, **options)

    assert why in str(refused.value)


def test_host_is_required(world):
    app = SimpleNamespace(reader=world, machines=world, clock=FakeClock())

    with pytest.raises(BadUsage, match="host"):
        prepare(app, AddOptions((), "worker"), lambda _: None)


def other_runtime(world):
    world.nodes_there["cp-1"] = node("cp-1", PLANE, container_runtime="cri-o://1.36.0")


def other_version(world):
    world.nodes_there["cp-3"] = node("cp-3", PLANE)
    world.versions["cp-3"] = "v1.37.2"


def like_kubespray(world):
    world.layout_of_hosts = HostLayout(pki="/etc/kubernetes/ssl", kubectl="/usr/local/bin/kubectl")


def one_name_twice(world):
    world.hosts["node-5"] = BARE


@pytest.mark.parametrize(
    ("change", "check", "why"),
    [
        (other_runtime, "NotJoinable", "cri-o"),
        (like_kubespray, "NotJoinable", "/etc/kubernetes/ssl"),
        (lambda w: setattr(w, "layout_of_hosts", HostLayout()), "MissingBinary", "kubectl"),
        (lambda w: setattr(w, "endpoint", ""), "NotJoinable", "kube-public/cluster-info"),
        (lambda w: setattr(w, "configuration", ""), "NotJoinable", "controlPlaneEndpoint"),
        (lambda w: setattr(w, "server_flags", ENCRYPTED), "EncryptionNotInherited", "--encryption-provider-config"),
        (lambda w: w.unreached.add("ann@node-4"), "HostNetwork", "api.example:6443"),
        (lambda w: w.hosts.update({"node-4": {**BARE, "name": "node-2", "next_name": ""}}), "NodeName", "node-2"),
        (lambda w: w.hosts.update({"node-4": {**BARE, "cgroup": "tmpfs"}}), "HostRequirements", "cgroup v1"),
        (lambda w: setattr(w, "offers", offers("1.36.4")), "PackageSource", "repository"),
        (lambda w: w.clocks.update({"ann@node-4": -400.0}), "HostRequirements", "6m40s behind"),
        (one_name_twice, "NodeName", "hostname"),
    ],
)  # fmt: skip
def test_unsuitable_cluster_or_host_is_refused_with_one_finding_and_nothing_changes(world, change, check, why):
    change(world)

    with refused_by(check, match=why) as refused:
        prepared(world, "ann@node-4", *(["node-5"] if change is one_name_twice else []), role=PLANE)

    assert refused.text.count(check) == refused.text.count("hint:") == 1
    assert world.ran == []


@pytest.mark.parametrize(
    ("change", "why"), [(lambda w: w.nodes_there.pop("cp-1"), "Ready"), (other_version, "cp-1 v1.36.3, cp-3 v1.37.2")]
)
def test_cluster_without_a_node_or_a_version_to_copy_is_refused(world, change, why):
    change(world)

    with pytest.raises(Refused, match=why) as refused:
        prepared(world, role=PLANE)

    assert refused.value.remedy
    assert world.ran == []


def test_problems_of_the_cluster_the_host_and_the_repository_are_listed_together(world):
    world.configuration, world.offers = "", offers("1.36.4")
    world.hosts["node-4"] = {**BARE, "cpus": "1"}

    with refused_by("NotJoinable", "HostInUse", "HostRequirements", "PackageSource"):
        prepared(world, "node-2", "ann@node-4", role=PLANE)


def test_host_that_is_in_use_is_not_checked_further(world):
    world.hosts["node-4"], world.offers = {**BARE, "authority": "THEIRS"}, offers("1.36.4")
    world.unreached.add("ann@node-4")

    with refused_by("HostInUse"):
        prepared(world)


def test_control_plane_node_does_not_join_if_encryption_was_enabled_manually_meanwhile(world):
    run = Run(world, prepared(world, role=PLANE).plan)
    world.server_flags = ENCRYPTED

    with pytest.raises(Refused, match="--encryption-provider-config"):
        run()

    assert "join" not in [what for _, what, *_ in world.ran]


EXPIRED = "@@update 100\n Err:1 https://p  InRelease\n   EXPKEYSIG 234654DA9A296436\n W: GPG error: EXPKEYSIG 2346\n"


def test_expired_repository_key_is_reported_with_the_command_that_renews_it(world):
    world.offers = offers("1.36.3", update=EXPIRED)

    with refused_by("PackageSource") as refused:
        prepared(world)

    assert all(word in refused.text for word in ("ann@node-4", "cp-1", "1.36"))
    assert "EXPKEYSIG" in refused.text
    assert "curl -fsSL https://pkgs.k8s.io/core:/stable:/v1.36/deb/Release.key" in refused.text
    assert world.ran == []


def test_key_that_expires_soon_gets_a_warning_unless_the_host_has_its_own_repository(world):
    world.offers = offers("1.36.3", key=FakeClock().wall() + 5 * 86400)

    (warning,) = prepared(world).warnings
    world.hosts["node-4"] = {**BARE, "kubeadm": "1.36.3-1.1"}

    assert all(word in warning for word in ("cp-1", "5 days", "/etc/apt/keyrings/k.gpg"))
    assert "curl -fsSL https://pkgs.k8s.io/core:/stable:/v1.36/deb/Release.key | gpg" in warning
    assert prepared(world).warnings == ()


def test_a_host_with_another_package_manager_than_the_cluster_needs_a_repository_of_its_own(world):
    world.hosts["node-4"] = {**BARE, "family": "dnf", "selinux": "Enforcing"}

    with refused_by("PackageSource", match=r"ann@node-4.*v1\.36\.3.*cp-1") as refused:
        prepared(world)
    world.own_offers = offers("1.36.3")

    assert "--files" in refused.text
    assert ["SELinux" in warning for warning in prepared(world).warnings] == [True]


def test_files_of_the_hosts_architecture_are_sent_between_the_runtime_and_the_join(world, tmp_path):
    world.hosts["node-4"], world.offers = {**BARE, "architecture": "aarch64"}, ""
    place = tmp_path / "files/v1.36.3/bin/linux/arm64"
    for name in ("kube-proxy", "kube-apiserver"):
        put(place / f"{name}.tar", image(f"registry.k8s.io/{name}-arm64:v1.36.3"))
    for name in ("kubeadm", "kubelet"):
        put(place / name, program(name, machine=183))
    with pytest.raises(Refused, match=r"kubectl v1\.36\.3.*arm64"):
        prepared(world, files=(str(tmp_path / "files"),))
    put(place / "kubectl", program("kubectl", machine=183))

    first, sent, join, *_ = prepared(world, files=(str(tmp_path / "files"),)).plan.steps()

    assert (first.params.files, sent.action, join.action) == (True, "files.stage", "machine.join")
    assert [each.name for each in sent.params.programs] == ["kubeadm", "kubelet", "kubectl"]
    assert [each.names for each in sent.params.images] == [{"registry.k8s.io/kube-proxy:v1.36.3"}]
    assert sent.params.provider == "ssh://ann@node-4"


def test_conflict_with_podmans_runc_has_its_own_hint(world):
    world.fails["prepare"] = "- package containerd.io-1.4.6-3.1.el8.x86_64 conflicts with runc provided by runc-1.0.2"

    with pytest.raises(CommandFailed) as failed:
        Run(world, prepared(world).plan)()

    assert "dnf remove runc" in failed.value.remedy


def test_first_boot_is_awaited_before_the_hostname_is_read(world):
    world.booting["ann@node-4"] = 2

    assert prepared(world).plan.nodes() == ("node-4",)


def test_machine_that_never_finishes_booting_is_refused(world):
    world.booting["ann@node-4"] = 99

    with refused_by("HostInUse", match="boot"):
        prepared(world)


def test_missing_shared_address_points_to_the_manual(world):
    world.configuration = ""

    with refused_by("NotJoinable") as refused:
        prepared(world, role=PLANE)

    assert "orchestrator help api-address" in refused.text
    assert "controlPlaneEndpoint" in on_terminal("help", "api-address").text


def test_existing_node_is_refused(world):
    with refused_by("HostInUse", match="node-2"):
        prepared(world, "node-2")


# ---- warnings and the summary -----------------------------------------------------------------------------------


def test_summary_of_an_addition(world, screen):
    world.hosts["node-5"] = {**BARE, "name": "node-5", "next_name": "node-5"}

    assert prepared(world, "ann@node-4", "node-5", accept=("SystemVerification",)).text == screen


def test_accepted_workloads_are_not_passed_to_kubeadm(world):
    plan = prepared(world, accept=("Swap", "ApplicationsAtRisk=shop/db", "applications-at-risk")).plan

    assert [step.params.accept for step in plan.steps() if step.action == "machine.join"] == [("Swap",)]


def test_unusual_etcd_data_directory_is_a_warning_for_a_new_control_plane_node(world):
    world.data_dir = "/var/lib/etcd-from-backup"

    reported, *_ = prepared(world, role=PLANE).warnings

    assert reported.startswith("cp-1: ")
    assert all(word in reported for word in ("etcd.local.dataDir", "/var/lib/etcd-from-backup"))


def test_new_control_plane_node_gets_warnings_about_flags_load_balancer_and_quorum(world):
    found = prepared(world, role=PLANE)

    edits, balancer, even = found.warnings
    assert all(words in edits for words in ("manual edits", "no kubeadm"))
    assert all(address in balancer for address in ("10.0.0.4:6443", "api.example:6443"))
    assert "etcd" in even
    assert prepared(world).warnings == ()


def test_machine_created_after_planning_is_checked_before_anything_is_installed(world):
    run = Run(world, prepared(world).plan)
    world.hosts["node-4"] = {**BARE, "containerd": "1.4.13"}

    with pytest.raises(Refused, match=r"containerd 1\.4\.13"):
        run()

    assert world.ran == []


# ---- what is done -----------------------------------------------------------------------------------------------


def test_a_worker_joins_with_a_token_that_is_gone_afterwards(world):
    Run(world, prepared(world, labels=("disk=ssd",), taints=("gpu:NoExecute",)).plan)()

    assert [what for _, what, *_ in world.ran] == [
        "claim", "settings", "prepare", "claim", "open", "join", "close", "kubectl",
    ]  # fmt: skip
    assert world.tokens == set()
    assert world.nodes_there["node-4"].labels == {"disk": "ssd"}
    [settings] = [json.loads(text) for path, text in world.files.items() if path.endswith("join.yaml")]
    assert settings["nodeRegistration"]["taints"] == [{"key": "gpu", "value": "", "effect": "NoExecute"}]
    assert "controlPlane" not in settings


@pytest.mark.parametrize(
    ("version", "of_others", "needed"),
    [
        ("v1.36.3", "--v=2", [{"name": "node-ip", "value": "10.0.0.4"}]),
        ("v1.30.1", "--v=2", {"node-ip": "10.0.0.4"}),
        ("v1.36.3", "--cloud-provider=external", [{"name": "cloud-provider", "value": "external"}]),
    ],
)
def test_a_kubelet_gets_the_flags_that_its_host_and_its_cloud_need(world, version, of_others, needed):
    world.flags = "@@flag node-ip 10.0.0.4\n@@end\n"
    world.versions["cp-1"], world.offers = version, offers(version.removeprefix("v"))
    world.kubelet_flag = of_others

    Run(world, prepared(world).plan)()

    [settings] = [json.loads(text) for path, text in world.files.items() if path.endswith("join.yaml")]
    assert settings["nodeRegistration"]["kubeletExtraArgs"] == needed


def test_the_host_trusts_the_cluster_by_the_hash_of_its_public_key(world):
    Run(world, prepared(world).plan)()

    [settings] = [json.loads(text) for path, text in world.files.items() if path.endswith("join.yaml")]
    key = x509.load_pem_x509_certificate(world.pem.encode()).public_key()
    der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    assert settings["discovery"]["bootstrapToken"]["caCertHashes"] == [f"sha256:{hashlib.sha256(der).hexdigest()}"]


def test_secrets_are_in_no_argument_and_on_no_disk(world):
    Run(world, prepared(world, role=PLANE).plan)()

    secret = world.files["stdin"].decode().strip()
    assert len(secret) == 16
    assert secret not in str(world.ran)
    secrets = [path for path, text in world.files.items() if secret.encode() in text or "certificates" in path]
    assert [path.partition("node-add")[0] for path in secrets if path != "stdin"] == ["/run/orchestrator-"] * 2


def test_failed_join_deletes_the_token_and_reports_kubeadms_checks(world):
    world.fails["join"] = "\t[ERROR SystemVerification]: no cgroups\n"
    run = Run(world, prepared(world).plan)

    with pytest.raises(CommandFailed, match=r"SystemVerification.*no cgroups") as failed:
        run()

    assert "--accept SystemVerification" in failed.value.remedy
    assert world.tokens == set()


def test_cluster_keys_are_not_copied_if_the_token_cannot_be_created(world):
    world.fails["open"] = "the server is busy"
    run = Run(world, prepared(world, role=PLANE).plan)

    with pytest.raises(CommandFailed, match="the server is busy"):
        run()

    assert [path for path in world.files if "certificates" in path] == []


WANTS_PASSWORD = (
    "E: Failed to fetch https://ann:secret@apt.example.org/v1.36/deb/InRelease  401  Unauthorized [IP: 10.0.0.9]\n"
    "E: The repository 'https://apt.example.org/v1.36/deb  InRelease' is not signed.\n"
)


def test_apt_source_that_requires_a_password_is_reported_without_the_password(world):
    world.fails["prepare"] = WANTS_PASSWORD
    run = Run(world, prepared(world).plan)

    with pytest.raises(CommandFailed, match=r"node-4: .*apt\.example\.org.*401") as failed:
        run()

    assert "secret" not in str(failed.value)
    assert "/etc/apt/auth.conf.d/" in failed.value.remedy


def test_unused_apt_source_is_not_blamed_for_a_failed_installation(world):
    world.fails["prepare"] = f"{WANTS_PASSWORD}Building dependency tree...\nE: You don't have enough free space\n"
    run = Run(world, prepared(world).plan)

    with pytest.raises(CommandFailed, match="enough free space"):
        run()


def test_a_token_that_a_killed_run_left_is_deleted_by_its_resume(world):
    run = Run(world, prepared(world).plan)()
    join = next(step for step in run.plan.steps() if step.action == "machine.join")
    world.tokens.add(next(words[0] for _, what, *words in world.ran if what == "open"))

    run.reach(join)

    assert world.tokens == set()
    assert [what for _, what, *_ in world.ran].count("join") == 1


def test_join_that_is_still_running_keeps_its_token(world):
    run = Run(world, prepared(world).plan)
    install, join, *_ = run.plan.steps()
    run.reach(install)
    world.jobs[join.id] = JobStatus("running")

    run.reach(join)

    assert "open" not in [what for _, what, *_ in world.ran]


@pytest.mark.parametrize(
    "check", ["FileAvailable--etc-kubernetes-kubelet.conf", "FileContent--proc-sys-net-ipv4-ip_forward"]
)
def test_failed_check_of_a_file_is_reported_and_can_be_accepted(world, check):
    assert f"Accepted: {check}" in prepared(world, accept=(check,)).text
    world.fails["join"] = f"\t[ERROR {check}]: not as expected\n"

    with pytest.raises(CommandFailed) as failed:
        Run(world, prepared(world).plan)()

    assert f"--accept {check}" in failed.value.remedy


@pytest.mark.parametrize(("etcd", "warns"), [("local", True), ("external", False)])
def test_even_member_count_is_only_reported_for_stacked_etcd(world, etcd, warns):
    world.configuration = json.dumps({"controlPlaneEndpoint": "api.example", "etcd": {etcd: {}}})

    warnings = prepared(world, role=PLANE).warnings

    assert any("2 etcd members" in warning for warning in warnings) is warns


def test_a_control_plane_does_not_join_while_a_member_of_etcd_is_unhealthy(world):
    run = Run(world, prepared(world, role=PLANE).plan)
    world.etcd = world.etcd.replace('"health":true', '"health":false')

    with pytest.raises(Refused, match="etcd"):
        run()

    assert "join" not in [what for _, what, *_ in world.ran]


def test_a_host_that_was_used_meanwhile_is_left_alone(world):
    run = Run(world, prepared(world).plan)
    world.marks["node-4"] = ["occupied /etc/kubernetes/admin.conf"]

    with pytest.raises(Refused, match=r"node-4.*admin\.conf"):
        run()

    assert world.ran == []


def test_a_node_of_that_name_that_joined_meanwhile_is_left_alone(world):
    run = Run(world, prepared(world).plan)
    world.marks["node-4"] = ["own", "prepared"]
    world.nodes_there["node-4"] = node("node-4")

    with pytest.raises(Refused, match=r"node-4.*exists"):
        run()


# ---- what is undone ---------------------------------------------------------------------------------------------


def test_undo_keeps_the_etcd_member_of_another_machine_with_the_same_name(world):
    run = Run(world, prepared(world, role=PLANE).plan)
    run.reach(next(step for step in run.plan.steps() if step.action == "machine.prepare"))
    world.nodes_there["node-4"] = node("node-4", PLANE)
    world.etcd = world.etcd.replace("dev-control-plane", "node-4")
    with pytest.raises(Refused, match="already exists"):
        run()
    world.ran.clear()

    Run(world, undo("run-1", run.plan, run.history))()

    assert [what for _, what, *_ in world.ran] == ["close", "undo"]
    assert "node-4" in world.nodes_there


def test_undo_removes_the_etcd_member_of_a_join_that_failed_before_the_node_existed(world):
    run = Run(world, prepared(world, role=PLANE).plan)
    world.fails["join"] = "timed out"
    with pytest.raises(CommandFailed):
        run()
    world.marks["node-4"].append("joining")
    world.etcd = world.etcd.replace("dev-control-plane", "node-4")
    assert "node-4" not in world.nodes_there

    Run(world, undo("run-1", run.plan, run.history))()

    assert "etcdctl" in [what for _, what, *_ in world.ran]


def test_undo_cleans_the_host_and_deletes_the_node_its_member_and_the_token(world):
    run = Run(world, prepared(world, role=PLANE).plan)()
    world.etcd = world.etcd.replace("dev-control-plane", "node-4")
    world.ran.clear()

    Run(world, undo("run-1", run.plan, run.history))()

    assert [(where, what) for where, what, *_ in world.ran] == [
        ("cp-1", "close"), ("cp-1", "etcdctl"), ("node-4", "undo"), ("cp-1", "close"),
    ]  # fmt: skip
    assert "node-4" not in world.nodes_there


def test_undo_keeps_the_host_while_etcd_members_cannot_be_listed(world):
    run = Run(world, prepared(world, role=PLANE).plan)()
    world.etcd = "@@stacked\n"

    with pytest.raises(Refused, match="cannot list the etcd members"):
        Run(world, undo("run-1", run.plan, run.history))()

    assert "undo" not in [what for _, what, *_ in world.ran]


def add_learner(world):
    """List a member for node-4 that has never started."""
    learner = {"ID": 4, "peerURLs": ["https://10.0.0.4:2380"], "isLearner": True}
    world.etcd = world.etcd.replace('"members":[', f'"members":[{json.dumps(learner)},')


@pytest.mark.parametrize(("marks", "removes"), [([], False), (["joining"], True)], ids=["first", "second"])
def test_only_a_second_attempt_to_join_removes_the_member_and_the_node_of_its_name(world, marks, removes):
    run = Run(world, prepared(world, role=PLANE).plan)
    world.marks["node-4"] = ["own", "prepared", *marks]
    add_learner(world)

    run()

    arguments = {what: words for _, what, *words in world.ran}
    assert ("etcdctl" in arguments, "node-4" in arguments["open"]) == (removes, removes)


def test_undo_for_a_worker_does_not_depend_on_etcd(world):
    run = Run(world, prepared(world).plan)()
    world.etcd = "@@stacked\n"

    Run(world, undo("run-1", run.plan, run.history))()

    assert "node-4" not in world.nodes_there


def losing_the_lock(world, *, after):
    """Return a `guard` that raises once this script has run."""

    def guard():
        if after in [what for _, what, *_ in world.ran]:
            raise LeaseLost("another run has the lock", remedy="wait for it")

    return guard


@pytest.mark.parametrize("last", ["close", "etcdctl", "undo"])
def test_undo_removes_nothing_more_once_it_has_lost_the_lock(world, last):
    run = Run(world, prepared(world, role=PLANE).plan)()
    world.etcd = world.etcd.replace("dev-control-plane", "node-4")
    world.ran.clear()

    with pytest.raises(LeaseLost):
        Run(world, undo("run-1", run.plan, run.history), losing_the_lock(world, after=last))()

    assert (world.ran[-1][1], "node-4" in world.nodes_there) == (last, True)


@pytest.mark.parametrize("last", ["claim", "etcdctl", "open"])
def test_second_attempt_to_join_only_deletes_its_token_once_it_has_lost_the_lock(world, last):
    run = Run(world, prepared(world, role=PLANE).plan, losing_the_lock(world, after=last))
    world.marks["node-4"] = ["own", "prepared", "joining"]
    add_learner(world)

    with pytest.raises(LeaseLost):
        run()

    changes = [what for _, what, *_ in world.ran if what != "certificates"]
    assert changes[-2:] == [last, "close"]


def test_undo_does_not_stop_workloads(world):
    run = Run(world, prepared(world).plan)()
    owner = OwnerRef("ReplicaSet", "web", "apps/v1", "rs")
    world.pods = (Pod("shop", "web-1", uid="1", node="node-4", phase="Running", ready=True, controller=owner),)

    with pytest.raises(Refused, match="shop/web-1"):
        Run(world, undo("run-1", run.plan, run.history))()


def test_undo_does_not_delete_an_unmanaged_pod(world):
    run = Run(world, prepared(world).plan)()
    world.pods = (Pod("shop", "by-hand", uid="1", node="node-4", phase="Running", ready=True),)

    with pytest.raises(Refused, match="shop/by-hand"):
        Run(world, undo("run-1", run.plan, run.history))()


# ---- clusters that differ from kubeadm's defaults ---------------------------------------------------------------


def test_worker_joins_if_it_already_has_the_local_load_balancer_that_kube_proxy_uses(world):
    world.proxy, world.listening = "https://127.0.0.1:6443", {"127.0.0.1"}

    assert prepared(world).plan.nodes() == ("node-4",)


def test_worker_is_refused_if_it_lacks_the_local_load_balancer_but_a_control_plane_node_needs_none(world):
    world.proxy = "https://127.0.0.1:6443"

    with refused_by("HostNetwork", match=r"127\.0\.0\.1:6443"):
        prepared(world)

    assert prepared(world, role=PLANE).plan.nodes() == ("node-4",)


@pytest.mark.parametrize("change", [other_runtime, like_kubespray])
def test_replacement_of_workers_is_refused_before_a_machine_is_created(world, change):
    change(world)
    app, request = SimpleNamespace(reader=world), AddRequest("v1.36.3", ("cp-1",))

    with refused_by("NotJoinable", match="cp-1"):
        find_machines(
            app,
            [world.node("node-2")],
            Machines(create_command="new"),
            "1",
            request,
            plan_name="p",
            nodes=world.nodes(),
        )


@pytest.mark.parametrize("state", [{"emulates": "1.35"}, {"replacing_ca": True}])
def test_node_is_not_added_in_an_unfinished_state(world, state):
    world.states = state

    with pytest.raises(Refused, match="node add"):
        prepared(world)


@pytest.mark.parametrize(("flags", "warns"), [("@@flag node-ip 10.0.0.4,fd00::4\n", False), ("", True)])
def test_host_with_one_ip_family_gets_a_warning_in_a_dual_stack_cluster(world, flags, warns):
    addresses = (NodeAddress("InternalIP", "10.0.0.1"), NodeAddress("InternalIP", "fd00::1"))
    world.nodes_there["cp-1"], world.flags = node("cp-1", PLANE, addresses=addresses), flags

    assert any("dual-stack" in warning for warning in prepared(world).warnings) is warns


def test_new_control_plane_node_uses_the_clusters_api_port(world):
    world.server_flags = ("--secure-port=8443",)

    addition = prepared(world, role=PLANE)
    Run(world, addition.plan)()

    [settings] = [json.loads(text) for path, text in world.files.items() if path.endswith("join.yaml")]
    assert settings["controlPlane"]["localAPIEndpoint"]["bindPort"] == 8443
    assert any("10.0.0.4:8443" in warning for warning in addition.warnings)


def test_firewall_must_allow_the_clusters_api_port(world):
    world.server_flags = ("--secure-port=8443",)
    world.hosts["node-4"] = {**BARE, "firewalld": "ports: 6443/tcp 10250/tcp 2379-2380/tcp"}

    with refused_by("HostNetwork", match="8443/tcp"):
        prepared(world, role=PLANE)


@pytest.mark.parametrize(("uid", "stays"), [("first", False), ("another", True)])
def test_undo_that_stopped_after_cleaning_the_host_deletes_only_its_own_node(world, uid, stays):
    run = Run(world, prepared(world).plan)()
    world.nodes_there["node-4"] = replace(node("node-4"), uid="first")
    undoing = Run(world, undo("run-1", run.plan, run.history))()
    world.nodes_there["node-4"] = replace(node("node-4"), uid=uid)  # as if the last command had not run

    undoing()

    assert ("node-4" in world.nodes_there) is stays

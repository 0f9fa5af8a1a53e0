"""Bare hosts that become nodes: what is refused, what each step does, and where its secrets are."""

import hashlib
import json
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from orchestrator import registry
from orchestrator.cli.help import page
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.protocols import JobStatus
from orchestrator.engine.plan import Blocked, Done
from orchestrator.engine.runner import StepContext
from orchestrator.errors import BadUsage, CommandFailed, Refused
from orchestrator.kube.model import NodeAddress, OwnerRef, Pod
from orchestrator.node.add.command import AddOptions, prepare
from orchestrator.node.add.plan import AddRequest, undo
from orchestrator.node.replace.command import find_machines
from orchestrator.node.replace.machines import Machines
from tests.fakes.certificates import Certificates
from tests.fakes.joining import BARE, Joining, node, offers
from tests.fakes.time import FakeClock
from tests.scenario.programs.test_locations import image, program, put

PLANE = "control-plane"
#: The manifest has a flag that kubeadm does not know.
ENCRYPTED = "@@diff 0\n --- a\n -    - --encryption-provider-config=/x\n"


@pytest.fixture
def world(tmp_path):
    return Joining(Certificates(tmp_path).authority.read_text().strip())


def prepared(world, *hosts, role="worker", **options):
    app = SimpleNamespace(reader=world, machines=world, clock=FakeClock())
    return prepare(app, AddOptions(hosts or ("ann@node-4",), role, **options), lambda _: None)


class Run:
    """A plan that is carried out step by step, but for gates and tidying up, which other tests are about."""

    def __init__(self, world, plan):
        self.world, self.plan, self.previous = world, plan, {}
        self.actions = registry.actions(FakeClock())

    def __call__(self):
        for step in self.plan.steps():
            if step.action.startswith("machine."):
                self.reach(step)
        return self

    def reach(self, step):
        action = self.actions[step.action]
        now = action.probe(self.world, step)
        self.previous.setdefault(step.id, now)
        context = StepContext("run-1", step, None, FakeClock(), lambda *_, **__: None, lambda: None)
        for _ in range(3):
            decision = action.decide(now, step, self.previous)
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
        (["node-4"], {"role": ""}, "--role is missing"),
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


def test_a_host_has_to_be_named(world):
    app = SimpleNamespace(reader=world, machines=world, clock=FakeClock())

    with pytest.raises(BadUsage, match="no host is named"):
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
    ("change", "why"),
    [
        (lambda w: w.nodes_there.pop("cp-1"), "no control plane is a node that is Ready"),
        (other_runtime, "only containerd can be installed"),
        (like_kubespray, "cp-1 keeps its certificates in /etc/kubernetes/ssl"),
        (lambda w: setattr(w, "layout_of_hosts", HostLayout()), "cp-1 has no kubectl"),
        (other_version, "the API servers do not have one version: cp-1 v1.36.3, cp-3 v1.37.2"),
        (lambda w: setattr(w, "endpoint", ""), "there is no ConfigMap kube-public/cluster-info"),
        (lambda w: setattr(w, "configuration", ""), "has no controlPlaneEndpoint"),
        (lambda w: setattr(w, "diff", ENCRYPTED), "could not read Secrets"),
        (lambda w: w.unreached.add("ann@node-4"), "ann@node-4: it does not reach the API server at api.example:6443"),
        (lambda w: w.hosts.update({"node-4": {**BARE, "name": "node-2"}}), "another node has that name"),
        (lambda w: w.hosts.update({"node-4": {**BARE, "cgroup": "tmpfs"}}), "kubelets of 1.35 and later do not start"),
        (lambda w: setattr(w, "offers", offers("1.36.4")), "repository of cp-1 does not have v1.36.3 any more"),
        (lambda w: w.clocks.update({"ann@node-4": -400.0}), "its clock is 400 s behind that of cp-1"),
        (one_name_twice, "node-5: it has the hostname of ann@node-4, node-4"),
    ],
)  # fmt: skip
def test_what_cannot_become_a_node_is_refused_with_one_line_and_nothing_is_changed(world, change, why):
    change(world)

    with pytest.raises(Refused) as refused:
        prepared(world, "ann@node-4", *(["node-5"] if change is one_name_twice else []), role=PLANE)

    assert why in str(refused.value)
    assert "\n" not in str(refused.value)
    assert refused.value.remedy
    assert world.ran == []


EXPIRED = "@@update 100\n Err:1 https://p  InRelease\n   EXPKEYSIG 234654DA9A296436\n W: GPG error: EXPKEYSIG 2346\n"


def test_an_expired_key_of_the_cluster_is_named_with_the_line_that_renews_it(world):
    world.offers = offers("1.36.3", update=EXPIRED)

    with pytest.raises(Refused) as refused:
        prepared(world)

    assert "ann@node-4 would get the packages of cp-1: the package repository of 1.36 cannot be used" in str(
        refused.value
    )
    assert "EXPKEYSIG" in str(refused.value)
    assert "curl -fsSL https://pkgs.k8s.io/core:/stable:/v1.36/deb/Release.key" in refused.value.remedy
    assert world.ran == []


def test_a_key_that_ends_soon_is_told_unless_the_host_has_a_source_of_its_own(world):
    world.offers = offers("1.36.3", key=FakeClock().wall() + 5 * 86400)

    (warning,) = prepared(world).warnings
    world.hosts["node-4"] = {**BARE, "kubeadm": "1.36.3-1.1"}

    assert "cp-1: the key of the package repository ends in 5 days: /etc/apt/keyrings/k.gpg" in warning
    assert "curl -fsSL https://pkgs.k8s.io/core:/stable:/v1.36/deb/Release.key | gpg" in warning
    assert prepared(world).warnings == ()


def test_a_host_with_another_package_manager_than_the_cluster_needs_a_repository_of_its_own(world):
    world.hosts["node-4"] = {**BARE, "family": "dnf", "selinux": "Enforcing"}

    with pytest.raises(Refused, match=r"no repository of ann@node-4 has Kubernetes v1\.36\.3, and cp-1 has") as refused:
        prepared(world)
    world.own_offers = offers("1.36.3")

    assert "--files" in refused.value.remedy
    assert prepared(world).warnings == ("SELinux becomes permissive on ann@node-4: cp-1 does not enforce it",)


def test_files_of_the_hosts_architecture_are_sent_between_the_runtime_and_the_join(world, tmp_path):
    world.hosts["node-4"], world.offers = {**BARE, "architecture": "aarch64"}, ""
    place = tmp_path / "files/v1.36.3/bin/linux/arm64"
    for name in ("kube-proxy", "kube-apiserver"):
        put(place / f"{name}.tar", image(f"registry.k8s.io/{name}-arm64:v1.36.3"))
    for name in ("kubeadm", "kubelet"):
        put(place / name, program(name, machine=183))
    with pytest.raises(Refused, match=r"has no kubectl v1\.36\.3 for Linux on arm64"):
        prepared(world, files=(str(tmp_path / "files"),))
    put(place / "kubectl", program("kubectl", machine=183))

    first, sent, join, *_ = prepared(world, files=(str(tmp_path / "files"),)).plan.steps()

    assert (first.params.files, sent.action, join.action) == (True, "files.stage", "machine.join")
    assert [each.name for each in sent.params.programs] == ["kubeadm", "kubelet", "kubectl"]
    assert [each.names for each in sent.params.images] == [{"registry.k8s.io/kube-proxy:v1.36.3"}]
    assert sent.params.provider == "ssh://ann@node-4"


def test_a_runtime_that_conflicts_with_the_runc_of_podman_has_its_remedy(world):
    world.fails["prepare"] = "- package containerd.io-1.4.6-3.1.el8.x86_64 conflicts with runc provided by runc-1.0.2"

    with pytest.raises(CommandFailed) as failed:
        Run(world, prepared(world).plan)()

    assert "on node-4: dnf remove runc" in failed.value.remedy


def test_a_machine_that_boots_for_the_first_time_is_asked_until_it_has_its_name(world):
    world.booting["ann@node-4"] = 2

    assert "ann@node-4 becomes the worker node-4" in prepared(world).text


def test_a_machine_that_never_ends_its_boot_is_refused(world):
    world.booting["ann@node-4"] = 99

    with pytest.raises(Refused, match="its boot has not ended"):
        prepared(world)


def test_a_cluster_without_a_shared_address_is_told_where_all_steps_to_one_are(world):
    world.configuration = ""

    with pytest.raises(Refused) as refused:
        prepared(world, role=PLANE)

    assert refused.value.remedy.startswith("orchestrator help nodes ")
    assert "## Shared address" in page("nodes")


def test_a_name_of_the_cluster_is_no_new_host(world):
    with pytest.raises(Refused, match="node-2: already a node of the cluster"):
        prepared(world, "node-2")


# ---- what is said before ----------------------------------------------------------------------------------------


def test_a_new_control_plane_is_told_that_the_others_keep_etcds_data_elsewhere(world):
    world.data_dir = "/var/lib/etcd-from-backup"

    told, *_ = prepared(world, role=PLANE).warnings

    assert told.startswith(
        "cp-1: etcd's data are in /var/lib/etcd-from-backup; kubeadm would start it on /var/lib/etcd"
    )
    assert told.endswith("# etcd.local.dataDir: /var/lib/etcd-from-backup")


def test_the_operator_is_told_what_a_new_control_plane_asks_for(world):
    world.diff = "@@diff 0\n --- a\n +++ b\n -    - --audit-log-path=/x\n -    - --v=2\n +    - --v=3\n"

    found = prepared(world, role=PLANE)

    assert found.text == "ann@node-4 becomes the control plane node-4, with Kubernetes v1.36.3\n"
    audit, balancer, even = found.warnings
    assert audit == "only the manifests on cp-1 have --audit-log-path: the new control planes do not get that"
    assert balancer == "add 10.0.0.4:6443 to the load balancer at api.example:6443 afterwards"
    assert even.startswith("2 members of etcd bear no more failures than 1")
    assert prepared(world).warnings == ()


def test_a_machine_that_was_created_after_the_plan_is_looked_at_before_anything_is_installed(world):
    run = Run(world, prepared(world).plan)
    world.hosts["node-4"] = {**BARE, "containerd": "1.4.13"}

    with pytest.raises(Refused, match="is too old: a node needs"):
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


def test_the_token_goes_when_kubeadm_fails_and_its_checks_are_named(world):
    world.fails["join"] = "\t[ERROR SystemVerification]: no cgroups\n"
    run = Run(world, prepared(world).plan)

    with pytest.raises(CommandFailed, match="kubeadm's check SystemVerification: no cgroups") as failed:
        run()

    assert "--accept SystemVerification" in failed.value.remedy
    assert world.tokens == set()


def test_without_a_token_the_clusters_keys_do_not_come_to_the_host(world):
    world.fails["open"] = "the server is busy"
    run = Run(world, prepared(world, role=PLANE).plan)

    with pytest.raises(CommandFailed, match="the server is busy"):
        run()

    assert [path for path in world.files if "certificates" in path] == []


WANTS_PASSWORD = (
    "E: Failed to fetch https://ann:secret@apt.example.org/v1.36/deb/InRelease  401  Unauthorized [IP: 10.0.0.9]\n"
    "E: The repository 'https://apt.example.org/v1.36/deb  InRelease' is not signed.\n"
)


def test_an_apt_source_that_wants_a_password_is_named_with_where_the_password_belongs(world):
    world.fails["prepare"] = WANTS_PASSWORD
    run = Run(world, prepared(world).plan)

    with pytest.raises(CommandFailed, match=r"node-4: apt\.example\.org wants a password") as failed:
        run()

    assert "secret" not in str(failed.value)
    assert "/etc/apt/auth.conf.d/" in failed.value.remedy


def test_a_source_that_the_installation_did_without_is_not_blamed_for_its_failure(world):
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


def test_a_join_that_goes_on_is_followed_with_the_token_that_it_has(world):
    run = Run(world, prepared(world).plan)
    install, join, *_ = run.plan.steps()
    run.reach(install)
    world.jobs[join.id] = JobStatus("running")

    run.reach(join)

    assert "open" not in [what for _, what, *_ in world.ran]


def test_a_control_plane_does_not_join_while_a_member_of_etcd_is_unhealthy(world):
    run = Run(world, prepared(world, role=PLANE).plan)
    world.etcd = world.etcd.replace('"health":true', '"health":false')

    with pytest.raises(Refused, match="etcd takes no new member"):
        run()

    assert "join" not in [what for _, what, *_ in world.ran]


def test_a_host_that_was_used_meanwhile_is_left_alone(world):
    run = Run(world, prepared(world).plan)
    world.marks["node-4"] = ["occupied /etc/kubernetes/admin.conf"]

    with pytest.raises(Refused, match="node-4 is not bare"):
        run()

    assert world.ran == []


def test_a_node_of_that_name_that_joined_meanwhile_is_left_alone(world):
    run = Run(world, prepared(world).plan)
    world.marks["node-4"] = ["own", "prepared"]
    world.nodes_there["node-4"] = node("node-4")

    with pytest.raises(Refused, match="there is a node node-4 already"):
        run()


# ---- what is undone ---------------------------------------------------------------------------------------------


def test_a_release_puts_the_host_back_and_deletes_the_node_its_member_and_the_token(world):
    run = Run(world, prepared(world, role=PLANE).plan)()
    world.etcd = world.etcd.replace("dev-control-plane", "node-4")
    world.ran.clear()

    Run(world, undo("run-1", run.plan, run.previous))()

    assert [(where, what) for where, what, *_ in world.ran] == [
        ("cp-1", "close"), ("cp-1", "etcdctl"), ("node-4", "undo"), ("cp-1", "close"),
    ]  # fmt: skip
    assert "node-4" not in world.nodes_there


def test_a_release_does_not_stop_applications(world):
    run = Run(world, prepared(world).plan)()
    owner = OwnerRef("ReplicaSet", "web", "apps/v1", "rs")
    world.pods = (Pod("shop", "web-1", uid="1", node="node-4", phase="Running", ready=True, controller=owner),)

    with pytest.raises(Refused, match="node-4 runs 1 pod, such as shop/web-1"):
        Run(world, undo("run-1", run.plan, run.previous))()


def test_a_release_does_not_delete_a_pod_that_nothing_brings_back(world):
    run = Run(world, prepared(world).plan)()
    world.pods = (Pod("shop", "by-hand", uid="1", node="node-4", phase="Running", ready=True),)

    with pytest.raises(Refused, match="node-4 runs 1 pod, such as shop/by-hand"):
        Run(world, undo("run-1", run.plan, run.previous))()


# ---- clusters that differ from kubeadm's defaults ---------------------------------------------------------------


def test_worker_joins_if_it_already_has_the_local_load_balancer_that_kube_proxy_uses(world):
    world.proxy, world.listening = "https://127.0.0.1:6443", {"127.0.0.1"}

    assert prepared(world).plan.nodes() == ("node-4",)


def test_worker_is_refused_if_it_lacks_the_local_load_balancer_but_a_control_plane_node_needs_none(world):
    world.proxy = "https://127.0.0.1:6443"

    with pytest.raises(Refused, match=r"127\.0\.0\.1:6443"):
        prepared(world)

    assert prepared(world, role=PLANE).plan.nodes() == ("node-4",)


@pytest.mark.parametrize("change", [other_runtime, like_kubespray])
def test_replacement_of_workers_is_refused_before_a_machine_is_created(world, change):
    change(world)
    app, request = SimpleNamespace(reader=world), AddRequest("v1.36.3", ("cp-1",))

    with pytest.raises(Refused, match="cp-1"):
        find_machines(app, [world.node("node-2")], Machines(create="new"), "1", request, plan="p", nodes=world.nodes())


@pytest.mark.parametrize("state", [{"emulates": "1.35"}, {"replacing_ca": True}])
def test_node_is_not_added_in_an_unfinished_state(world, state):
    world.states = state

    with pytest.raises(Refused, match="`node add` cannot run now"):
        prepared(world)


@pytest.mark.parametrize(("flags", "warns"), [("@@flag node-ip 10.0.0.4,fd00::4\n", False), ("", True)])
def test_host_with_one_ip_family_gets_a_warning_in_a_dual_stack_cluster(world, flags, warns):
    addresses = (NodeAddress("InternalIP", "10.0.0.1"), NodeAddress("InternalIP", "fd00::1"))
    world.nodes_there["cp-1"], world.flags = node("cp-1", PLANE, addresses=addresses), flags

    assert any("dual-stack" in warning for warning in prepared(world).warnings) is warns

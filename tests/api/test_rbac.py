"""The documented roles against real RBAC: each command works with its own, and says what it lacks without a part."""

import copy
import itertools
import json

import pytest

from lab.api import tier
from orchestrator import features
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.events import NullSink
from orchestrator.errors import ApiForbidden
from orchestrator.kube import permissions
from orchestrator.kube.kubeconfig import choose
from orchestrator.kube.model import PROBE_LABEL, DnsService
from orchestrator.kube.probes import ApiProbes
from orchestrator.kube.session import Session
from tests.api.command import Command

pytestmark = pytest.mark.api

#: What each command is called with; all of them reach the point where every permission of theirs is used.
CALLS = {
    "status": ("status",),
    "unmanaged": ("unmanaged", "n1"),
    "cordon": ("cordon", "n1"),
    "uncordon": ("uncordon", "n1", "--force-owner"),
    "drain": ("drain", "n1", "--ignore-daemonsets"),
    "doctor": ("doctor", "--for", "doctor"),
}
#: Rules that a call above uses only when something goes wrong or takes long, with what then asks for them.
NOT_ALWAYS = {
    ("nodes", "list"): "suggests a name for a mistyped node",
    ("nodes", "get"): "cordon and uncordon of a selector only list",
    ("leases", "watch"): "runs longer than a second look out for others",
    ("leases", "get"): "a lease that is there already is read",
    ("leases", "update"): "runs longer than a renewal interval renew it",
    ("leases", "delete"): "see the test below",
    ("daemonsets", "get"): "only pods of DaemonSets are looked up",
    ("events", "list"): "only pods that cannot start are explained, and without events as well as can be",
    ("poddisruptionbudgets", "watch"): "a budget that has room need not be watched for long",
}
NUMBERS = itertools.count(1)


@pytest.fixture
def user(plane, load, tmp_path):
    """Gives the command as a user who has these roles and nothing else."""

    def with_roles(manifests):
        name = f"user{next(NUMBERS)}"
        account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": "default"}}
        load.create(account)
        for role in copy.deepcopy(manifests):
            role["metadata"]["name"] = name
            load.create(role)
            load.create(_binding(role, name))
        path = f"/api/v1/namespaces/default/serviceaccounts/{name}/token"
        token = load.ask("POST", path, {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}})
        kubeconfig = tier.write_kubeconfig(plane, name, {"token": token["status"]["token"]})
        return Command(kubeconfig, tmp_path / name)

    return with_roles


def _binding(role, name):
    metadata = {key: value for key, value in role["metadata"].items() if key in ("name", "namespace")}
    return {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": f"{role['kind']}Binding",
        "metadata": metadata,
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": role["kind"], "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": "default"}],
    }


@pytest.mark.parametrize("command", CALLS)
@pytest.mark.essential
def test_a_command_works_with_its_documented_role(world, user, command):
    world.deploy("web", 2, budget={"maxUnavailable": 1}, moves=True)

    user(permissions.manifests(command))(*CALLS[command])


@pytest.mark.lab_full
def test_a_long_run_and_its_resume_work_with_the_documented_roles(world, user):
    world.deploy("db", 1, budget={"minAvailable": 1})
    command = user(permissions.manifests("drain"))
    command("drain", "n1", "--despite=never", "--timeout", "7s", code=30)  # long enough to watch and to renew the lease
    world.client.delete(["/apis/policy/v1/namespaces/default/poddisruptionbudgets/db"])

    resumed = user(permissions.manifests("resume"))
    resumed.home = command.home
    said = resumed("resume", "last")

    assert world.pods("n1") == []
    assert "retry" not in said.stderr


@pytest.mark.parametrize("lacks", [("pods",), ("pods", "services", "deployments", "persistentvolumeclaims")])
def test_role_without_patch_on_pods_evicts_directly_with_one_warning(world, user, lacks):
    world.deploy("web", 2, moves=True)
    older = _without("drain", lambda rule: rule.optional and rule.resource in lacks)

    said = user(older)("drain", "n1")

    assert world.pods("n1") == []
    assert said.stderr.count("continuing without") == 1


def test_pod_that_must_move_first_blocks_the_drain_without_patch_permission(world, user):
    world.deploy("web", 1, budget={"minAvailable": 1}, moves=True)
    roles = permissions.manifests("drain")
    for rule in roles[0]["rules"]:
        rule["verbs"] = [verb for verb in rule["verbs"] if verb != "patch" or "pods" not in rule["resources"]]

    refused = user(roles)("drain", "n1", code=20)

    assert "patch pods in default" in " ".join(refused.stderr.split())
    assert not world.cordoned("n1")


@pytest.mark.lab_full
def test_undo_works_with_its_documented_role(world, user):
    world.deploy("db", 1, budget={"minAvailable": 1})
    command = user(permissions.manifests("drain"))
    command("drain", "n1", "--despite=never", "--timeout", "1s", code=30)

    released = user(permissions.manifests("release"))
    released.home = command.home
    released("release", "last")

    assert not world.cordoned("n1")


@pytest.mark.lab_full
def test_deleting_pods_needs_the_role_of_that_flag(world, user):
    world.deploy("web", 1)

    said = user(permissions.manifests("drain"))("drain", "n1", "--disable-eviction", code=20)

    assert 'cannot delete resource "pods"' in said.stderr
    user(permissions.manifests("drain --disable-eviction"))("drain", "n1", "--disable-eviction")
    assert world.pods("n1") == []


def _restored(namespace):
    """A manifest with a role that has more permissions than the user, and its binding."""
    group = "rbac.authorization.k8s.io"
    place = {"name": "watcher", "namespace": namespace}
    role = {"apiVersion": f"{group}/v1", "kind": "Role", "metadata": place}
    binding = {"apiVersion": f"{group}/v1", "kind": "RoleBinding", "metadata": place}
    rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["watch", "deletecollection"]}]
    reference = {"apiGroup": group, "kind": "Role", "name": "watcher"}
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings", "namespace": namespace}}
    items = [settings, {**role, "rules": rules}, {**binding, "roleRef": reference, "subjects": []}]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def test_a_restore_works_with_the_roles_of_a_scheduled_playbook(user, tmp_path):
    (tmp_path / "shop.json").write_text(_restored("shop"))
    command = ("resources", "restore", "--existing=recreate", "--yes", str(tmp_path / "shop.json"))
    rules = permissions.of_playbook([command])
    roles = [permissions._role("x", place, [r for r in rules if r.namespace == place]) for place in ("", "kube-system")]
    operator = user(roles)

    first, second = (operator.json(*command) for _ in range(2))

    assert {found["outcome"] for found in first["resources"]} == {"created"}
    assert {found["outcome"] for found in second["resources"]} == {"recreated"}


@pytest.mark.essential
def test_a_namespace_that_exists_is_restored_with_permissions_for_that_namespace(world, user, load, tmp_path):
    load.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "own"}})
    (tmp_path / "own.json").write_text(_restored("own"))
    rules = [rule for rule in features.permissions()["resources"] if rule.needed_for or rule.verb == "list"]
    listing = permissions._role("x", "", [permissions.Rule("", "namespaces", "list")])
    lock = permissions._role("x", "kube-system", permissions.LEASE)

    done = user([listing, lock, permissions._role("x", "own", rules)])(
        "resources", "restore", str(tmp_path / "own.json"), "--namespace", "own", "--yes"
    )

    assert "created: 3" in done.stdout


def _lacking():
    """Each command with each of the permissions that its call always uses."""
    for command in CALLS:
        for rule in features.permissions()[command]:
            if (
                not rule.needed_for
                and not rule.optional
                and (rule.resource, rule.verb) not in NOT_ALWAYS
                and command != "doctor"
            ):
                yield pytest.param(command, rule, id=f"{command} without {rule}")


def _without(command, lacks):
    """The roles of a command without some of its permissions."""
    rest = [rule for rule in features.permissions()[command] if not rule.needed_for and not lacks(rule)]
    return [
        {**role, "rules": permissions.policy_rules([r for r in rest if bool(r.namespace) == (role["kind"] == "Role")])}
        for role in permissions.manifests(command)
    ]


@pytest.mark.lab_full
@pytest.mark.parametrize(("command", "rule"), list(_lacking()))
def test_a_command_that_lacks_a_permission_reports_it(world, user, command, rule):
    world.deploy("web", 1, budget={"maxUnavailable": 1})
    if command == "uncordon":
        world.client.patch("/api/v1/nodes/n1", {"spec": {"unschedulable": True}})
    before = world.names("n1")

    said = user(_without(command, lambda each: each == rule))(
        *CALLS[command], code=20 if rule.resource == "pods/eviction" else 12
    )

    assert f'cannot {rule.verb} resource "{rule.resource}"' in said.stderr
    assert "orchestrator help rbac" in said.stderr
    assert "Traceback" not in said.stderr
    if rule.verb != "watch":  # what the evictions lead to is watched once they have begun
        assert world.names("n1") == before


def test_failure_to_release_the_lock_is_reported(world, user):
    said = user(_without("cordon", lambda rule: rule.verb == "delete"))("cordon", "n1")

    assert 'cannot delete resource "leases"' in said.stderr
    assert "15s" in said.stderr


def test_doctor_lists_what_is_missing(user):
    said = user(permissions.manifests("doctor"))("doctor", "--for", "drain", code=20)

    reported = " ".join(said.stdout.split())  # where lines end depends on the paths in it
    assert "create pods/eviction" in reported
    assert "list pods" in reported


def probes_of(command):
    return ApiProbes(Session(choose(str(command.kubeconfig), None)), SystemClock(), NullSink())


def probe_objects(world):
    paths = (f"/api/v1/namespaces/kube-system/{kind}?labelSelector={PROBE_LABEL}" for kind in ("pods", "services"))
    return [item for path in paths for item in world.client.get(path)["items"]]


@pytest.mark.essential
def test_probe_works_with_its_role_under_restricted_pod_security(world, user):
    probes = probes_of(user(permissions.manifests("status --probe")))
    namespace, level = "/api/v1/namespaces/kube-system", "pod-security.kubernetes.io/enforce"
    world.client.patch(namespace, {"metadata": {"labels": {level: "restricted"}}})
    try:
        assert probes.create_service("first", DnsService({"k8s-app": "kube-dns"}))
        probes.create_pod("first", "n1", "pause:3.10", with_mount=True)
        other = probes.create_pod("second", "n2", "pause:3.10")

        probes.delete("first")

        assert [item["metadata"]["uid"] for item in probe_objects(world)] == [other]
    finally:
        probes.delete("second")
        world.client.patch(namespace, {"metadata": {"labels": {level: None}}})


@pytest.mark.essential
def test_role_that_cannot_delete_a_probe_pod_creates_none(world, user):
    probes = probes_of(user(_without("reboot", lambda rule: (rule.resource, rule.verb) == ("pods", "delete"))))

    with pytest.raises(ApiForbidden, match="delete"):
        probes.create_pod("first", "n1", "pause:3.10")

    assert probe_objects(world) == []

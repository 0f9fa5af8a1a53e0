"""docs/reference/rbac.md lists the roles of each command, and explains each permission that the code asks for."""

import re

import pytest

from lab.installation import CHECKOUT
from orchestrator.features import permissions
from orchestrator.kube.permissions import manifests

#: The permissions of `undo` are stored under its old name.
TEXT = (CHECKOUT / "docs/reference/rbac.md").read_text().replace("`undo`", "`release`")
TEXT = TEXT.replace("`unhold`", "`continue`")


def rows(head):
    """Return the cells of each row of the table with this first heading."""
    [table] = re.findall(rf"^\| {head} \|.*\n\|---.*\n((?:\|.*\n)*)", TEXT, re.MULTILINE)
    return [line.strip("| ").split(" | ") for line in table.splitlines()]


def quoted(cell):
    return re.findall(r"`([^`]+)`", cell)


#: The commands of each row -> the roles that they need.
ROLES = {tuple(quoted(row[0])): quoted(row[1]) for row in rows("commands")}


def permitted(command):
    """Return every permission that a command's roles grant."""
    return {
        (role["metadata"].get("namespace", ""), group, resource, verb, name)
        for role in manifests(command)
        for rule in role["rules"]
        for group in rule["apiGroups"]
        for resource in rule["resources"]
        for verb in rule["verbs"]
        for name in rule.get("resourceNames", [""])
    }


def test_page_lists_every_command():
    assert sorted([*permissions(), "runs"]) == sorted(command for commands in ROLES for command in commands)


@pytest.mark.parametrize("commands", [c for c in ROLES if ROLES[c]], ids=" ".join)
def test_listed_roles_are_sufficient(commands):
    [role] = ROLES[commands]

    assert all(permitted(command) <= permitted(role) for command in commands)


def test_drain_roles_contain_the_listed_ones():
    [text] = re.findall(r"The roles of `drain` contain those of (.*?)\. ", TEXT, re.DOTALL)

    assert {c for c in permissions() if permitted(c) <= permitted("drain")} - {"drain"} == set(quoted(text))


@pytest.mark.parametrize(
    ("command", "more"),
    [
        ("drain --disable-eviction", {("", "", "pods", "delete", "")}),
        ("drain KUBECTL_DRAIN_NODE_CONDITIONS", {("", "", "nodes/status", "patch", "")}),
    ],
)
def test_a_flag_adds_its_own_permission_and_no_other(command, more):
    assert permitted(command) == permitted("drain") | more


def test_a_restore_may_also_change_everything_and_take_the_run_lock():
    verbs = {verb for _, group, _, verb, _ in permitted("resources restore --existing=recreate") if group == "*"}

    assert verbs == {"list", "get", "create", "patch", "delete"}
    assert permitted("cordon") - permitted("resources restore") == {
        ("", "", "nodes", verb, "") for verb in ("get", "list", "patch")
    }


def test_the_table_explains_each_permission_of_each_command():
    documented = set()
    for row in rows("resource"):
        resources, verbs, commands, _ = map(quoted, row)
        flag = "".join(word for word in commands if word not in permissions())
        documented |= {(c, r, v, flag) for c in commands if c != flag for r in resources for v in verbs}

    needed = {
        (command, f"{rule.resource}.{rule.group}" if rule.group else rule.resource, rule.verb, rule.needed_for)
        for command, rules in permissions().items()
        for rule in rules
    }
    assert needed == documented


def test_api_only_commands_need_just_the_lock_and_the_autoscaler_status_in_a_namespace():
    on_hosts = ("upgrade", "os-upgrade", "reboot", "etcd", "node", "rehearse", "cluster")
    others = [c for c in permissions() if c not in on_hosts]
    roles = [role for command in others for role in manifests(command) if role["kind"] == "Role"]

    assert {"kube-system"} == {role["metadata"]["namespace"] for role in roles}
    named = {(*rule["resources"], *rule.get("resourceNames", ())) for role in roles for rule in role["rules"]}
    assert named == {
        ("leases",),
        ("leases", "kube-orchestrator"),
        ("leases", "kube-orchestrator-records"),
        ("configmaps", "cluster-autoscaler-status"),
        ("configmaps", "cilium-config"),
    }


def test_verb_that_two_flags_need_is_listed_once():
    cluster_role = manifests("drain --disable-eviction --interrupt")[0]

    [pods] = [rule for rule in cluster_role["rules"] if "pods" in rule["resources"]]
    assert pods["verbs"].count("delete") == 1

"""A playbook on the copy touches nothing else."""

import re

import pytest
from typer.main import get_command

from orchestrator.cli.command_line import find_command, option_names
from orchestrator.cli.main import typer_app
from orchestrator.commands.rehearse.cli import with_canonical_flags
from orchestrator.commands.rehearse.steps import DESTINATION_FLAGS, DROPPED_FLAGS, HOST_FLAGS, steps_for_copy
from orchestrator.maintenance.automation.playbooks.commands import NOT_STEPS, command_line_of
from orchestrator.maintenance.automation.playbooks.file import parse

ROOT = get_command(typer_app)


def steps_of(text, **names):
    playbook, mistakes = parse(text, {})
    assert not mistakes
    assert not [mistake for task in playbook.tasks if not task.shell for mistake in command_line_of(task, ROOT)[1]]
    tasks = [
        task if task.shell else with_canonical_flags(ROOT, task, command_line_of(task, ROOT)[0])
        for task in playbook.tasks
    ]
    return steps_for_copy(tasks, lambda name: option_names(find_command(ROOT, name.split())[0]), names, "/copy")


def test_backups_go_to_the_copys_directory_even_without_a_destination_flag():
    steps, _ = steps_of("steps:\n- etcd backup:\n    to: [s3://prod]\n    drill: true\n- etcd prune\n")
    assert [step.get("etcd backup") or step.get("etcd prune") for step in steps] == [
        {"drill": ["true"], "to": ["/copy"]}, {"from": ["/copy"]},
    ]  # fmt: skip


@pytest.mark.parametrize(
    "flag", ["before_node: ./lb.sh", "--Before-Node: ./lb.sh", "ssh: true", "os-packages: all", "reboot: always"]
)
def test_flag_that_reaches_other_machines_is_left_out_and_reported(flag):
    steps, left_out = steps_of(f"steps:\n- upgrade apply:\n    to: 1.37\n    {flag}\n- run: ./mail.sh\n")
    assert [step["upgrade apply"] for step in steps] == [{"to": ["1.37"]}]
    name = flag.partition(":")[0].replace("_", "-").lower().removeprefix("--")
    assert [text.split("`")[1] for text in left_out] == [name, "script at line 5"]


def test_node_name_in_the_path_of_binaries_is_not_replaced():
    steps, _ = steps_of("steps:\n- upgrade apply: {files: /srv/w1/release, nodes: w1}\n", w1="rehearsal-worker")
    assert list(steps[0]["upgrade apply"].values()) == [["/srv/w1/release"], ["rehearsal-worker"]]


def test_workers_of_the_copy_are_upgraded_in_place():
    steps, left_out = steps_of("steps:\n- upgrade apply: {strategy: replace, machines: spare, to: 1.37}\n")
    assert steps[0]["upgrade apply"] == {"to": ["1.37"]}
    assert [text.split("`")[1] for text in left_out] == ["strategy", "machines"]


@pytest.mark.parametrize(
    "step",
    [
        "hosts trust: bastion",
        "node add: {host: spare, role: worker}",
        "hosts check: {node: node-1}",
        "node add: {host: new-machine, role: worker}",
        "node lost: {node: node-1, fenced: true}",
        "node found: node-1",
        "os-upgrade: {all: true}",
        "reboot: node-1",
        "etcd restore: prod.db",
        "etcd restore: {snapshot: prod.db, from: s3://prod}",
        "etcd restore: {snapshot: last, onto: new-machine}",
        "etcd restore: {confirm: run-1}",
        "etcd cleanup: run-1",
        "etcd replace-member: {confirm: run-1}",
        "etcd verify: backup-host:/srv/prod.db",
        "resources export: /srv/exports/prod",
        "resources restore: /srv/exports/prod",
    ],
)
def test_a_step_for_real_hosts_or_real_snapshots_is_left_out(step):
    steps, left_out = steps_of(f"steps:\n- {step}\n- status\n")
    assert [step["name"] for step in steps] == ["status"]
    assert len(left_out) == 1


@pytest.mark.parametrize("flag", ["via", "node"])
@pytest.mark.parametrize("command", ["etcd status", "certificates replace-ca", "cluster start"])
@pytest.mark.parametrize(("host", "passed"), [("cp-1", [["copy-control-plane"]]), ("10.0.0.5", [])])
def test_entry_point_is_a_node_of_the_copy_or_is_left_out(command, flag, host, passed):
    steps, left_out = steps_of(f"steps:\n- {command}: {{{flag}: {host}}}\n", **{"cp-1": "copy-control-plane"})
    assert [value for key, value in steps[0][command].items() if key not in DESTINATION_FLAGS] == passed
    assert len(left_out) == 1 - len(passed)


@pytest.mark.parametrize("command", ["resources export", "cluster stop"])
def test_other_commands_that_store_backups_use_the_copys_directory(command):
    steps, _ = steps_of(f"steps:\n- {command}: {{to: s3://prod}}\n")
    assert steps[0][command] == {"to": ["/copy"]}


def test_skipped_node_is_a_node_of_the_copy():
    steps, _ = steps_of("steps:\n- upgrade apply: {skip-node: w1}\n", w1="copy-worker")
    assert steps[0]["upgrade apply"] == {"skip-node": ["copy-worker"]}


def commands(command=ROOT, path=()):
    """Yield the name and the options of each command that a playbook can run."""
    for name in getattr(command, "commands", ()):
        if path or name not in NOT_STEPS:
            yield from commands(command.commands[name], (*path, name))
    if not hasattr(command, "commands"):
        yield " ".join(path), [p for p in command.params if p.param_type_name == "option"]


#: Before you add a command, check whether it can reach a real host or backup, and handle that in rehearse/steps.py.
REVIEWED = {
    *("status", "unmanaged", "doctor", "forecast", "cordon", "uncordon", "drain", "os-upgrade", "reboot", "runs show"),
    *("runs follow", "runs list"),
    *("node add", "node remove", "node run", "node lost", "node found", "cluster stop", "cluster start"),
    *("upgrade plan", "upgrade apply", "upgrade finish", "upgrade rollback", "hosts check", "hosts trust"),
    *("certificates renew", "certificates replace-ca", "etcd backup", "etcd list", "etcd verify", "etcd diff"),
    *("etcd pin", "etcd prune", "etcd drill", "etcd extract", "etcd restore", "etcd cleanup", "etcd replace-member"),
    *("etcd status", "etcd defrag", "etcd disarm"),
    *("resources export", "resources list", "resources diff", "resources restore"),
}


def test_every_command_has_been_reviewed_for_rehearsals():
    assert {name for name, _ in commands()} == REVIEWED


def test_every_flag_that_takes_a_host_command_or_destination_is_handled():
    primary = {}
    for _, options in commands():
        for option in options:
            primary.setdefault(option.opts[0].removeprefix("--"), set()).add(option.metavar or "")
    handled = {*DROPPED_FLAGS, *HOST_FLAGS, *DESTINATION_FLAGS, "onto"}
    risky = {name for name, metavars in primary.items() if re.search("HOST|COMMAND|DEST", " ".join(metavars))}

    assert handled <= primary.keys()
    assert risky - handled <= {"for", "skip-node"}  # these only select; nothing is connected to or run


def test_no_handled_flag_is_only_an_alias_of_another():
    aliases = {(name, alias[2:]) for name, options in commands() for option in options for alias in option.opts[1:]}

    assert {pair for pair in aliases if pair[1] in {*DROPPED_FLAGS, *HOST_FLAGS, *DESTINATION_FLAGS, "onto"}} == set()


def test_a_snapshot_of_the_copy_can_be_restored():
    steps, left_out = steps_of("steps:\n- etcd backup\n- etcd restore: last\n")
    assert steps[1]["etcd restore"] == {"": ["last"], "from": ["/copy"]}
    assert not left_out


def test_nodes_are_those_of_the_copy():
    names = {"node-1": "copy-worker", "node-2": "copy-worker", "cp-1": "copy-control-plane"}
    steps, _ = steps_of(
        "steps:\n- drain: [node-1, other, node-2]\n- drain: {node: node-1, timeout: 2s}\n"
        "- cordon: {selector: kubernetes.io/hostname=node-1}\n- upgrade apply: {nodes: 'cp-1,node/node-1'}\n",
        **names,
    )
    assert [flags for step in steps for key, flags in step.items() if key not in ("name", "when")] == [
        {"": ["copy-worker", "other"]},
        {"timeout": ["2s"], "": ["copy-worker"]},
        {"selector": ["kubernetes.io/hostname=copy-worker"]},
        {"": ["copy-control-plane,node/copy-worker"]},
    ]

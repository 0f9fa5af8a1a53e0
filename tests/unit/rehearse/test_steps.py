"""A playbook on the copy touches nothing else."""

import pytest
from typer.main import get_command

from orchestrator.cli.command_line import find_command, option_names
from orchestrator.cli.main import app
from orchestrator.playbook.commands import words_of
from orchestrator.playbook.file import parse
from orchestrator.rehearse.cli import spelled_out
from orchestrator.rehearse.steps import rehearsed

ROOT = get_command(app)


def steps_of(text, **names):
    playbook, mistakes = parse(text, {})
    assert not mistakes
    tasks = [task if task.shell else spelled_out(ROOT, task, words_of(task, ROOT)[0]) for task in playbook.tasks]
    return rehearsed(tasks, lambda name: option_names(find_command(ROOT, name.split())[0]), names, "/copy")


def test_snapshots_go_beside_the_copy_also_where_only_the_settings_name_a_destination():
    steps, _ = steps_of("steps:\n- etcd backup:\n    to: [s3://prod]\n    drill: true\n- etcd prune\n")
    assert [step.get("etcd backup") or step.get("etcd prune") for step in steps] == [
        {"drill": ["true"], "to": ["/copy"]}, {"from": ["/copy"]},
    ]  # fmt: skip


@pytest.mark.parametrize(
    "flag", ["before_node: ./lb.sh", "--Before-Node: ./lb.sh", "ssh: true", "os-packages: all", "reboot: always"]
)
def test_what_reaches_other_machines_is_left_out_and_named(flag):
    steps, left_out = steps_of(f"steps:\n- upgrade apply:\n    to: 1.37\n    {flag}\n- run: ./mail.sh\n")
    assert [step["upgrade apply"] for step in steps] == [{"to": ["1.37"]}]
    name = flag.partition(":")[0].replace("_", "-").lower().removeprefix("--")
    assert left_out == [f"`{name}` of `upgrade apply`", "step `./mail.sh`: it runs a line of the shell"]


@pytest.mark.parametrize(
    ("command", "flag", "argument"),
    [("resources export", "to", ""), ("cluster stop", "to", ""), ("resources restore", "from", "export: last, ")],
)
def test_other_commands_do_not_use_the_real_backup_destination(command, flag, argument):
    [step], _ = steps_of(f"steps:\n- {command}: {{{argument}{flag}: 's3://prod'}}\n")

    assert step[command][flag] == ["/copy"]


def test_export_into_a_real_directory_is_left_out():
    steps, left_out = steps_of("steps:\n- resources export: /srv/gitops\n")

    assert (steps, len(left_out)) == ([], 1)


def test_the_place_of_files_stays_as_it_is_also_if_it_has_the_name_of_a_node():
    steps, _ = steps_of("steps:\n- upgrade apply: {files: /srv/w1/release, nodes: w1}\n", w1="rehearsal-worker")
    assert steps[0]["upgrade apply"] == {"files": ["/srv/w1/release"], "nodes": ["rehearsal-worker"]}


def test_workers_of_the_copy_are_upgraded_in_place():
    steps, left_out = steps_of("steps:\n- upgrade apply: {strategy: replace, machines: spare, to: 1.37}\n")
    assert steps[0]["upgrade apply"] == {"to": ["1.37"]}
    assert left_out == ["`strategy` of `upgrade apply`", "`machines` of `upgrade apply`"]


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
    ],
)
def test_a_step_for_real_hosts_or_real_snapshots_is_left_out(step):
    steps, left_out = steps_of(f"steps:\n- {step}\n- status\n")
    assert [step["name"] for step in steps] == ["status"]
    assert len(left_out) == 1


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
        {"nodes": ["copy-control-plane,node/copy-worker"]},
    ]

"""Playbooks, as people write and save them."""

import pytest

from orchestrator.cli.main import _command_tree
from orchestrator.cli.playbooks import given_variables
from orchestrator.errors import BadUsage
from orchestrator.formats.yaml_file import read_text
from orchestrator.maintenance.automation.playbooks.commands import command_line_of
from orchestrator.maintenance.automation.playbooks.file import parse

GOOD = """\
name: Night
cluster: prod
vars:
  version: 1.30
  where: no
steps:
  - etcd backup:
      to: [s3://b/prod, /srv]
      recovery-set: false
  - upgrade apply: {to: "${version}", max-unavailable: 2}
  - drain: [n1, n2]
  - status
  - name: Tell
    run: ./notify.sh "$version"
    when: always
"""


def lines(text, **given):
    playbook, mistakes = parse(text, given)
    words, wrong = [], []
    for task in playbook.tasks:
        found, more = command_line_of(task, _command_tree()) if task.command else ((task.shell,), [])
        words.append(found)
        wrong += more
    return words, [f"{line + 1}: {what}" for line, what in sorted({*mistakes, *wrong})]


def test_each_step_is_the_command_that_one_would_type():
    words, mistakes = lines(GOOD)

    assert mistakes == []
    assert words == [
        ("etcd", "backup", "--to=s3://b/prod", "--to=/srv", "--no-recovery-set"),
        ("upgrade", "apply", "--to=1.30", "--max-unavailable=2"),
        ("drain", "--", "n1", "n2"),
        ("status",),
        ('./notify.sh "$version"',),
    ]


def test_order_of_keys_does_not_change_the_order_of_arguments():
    words, _ = lines("steps:\n  - resources diff: {after: new, before: old}\n")

    assert words == [("resources", "diff", "--", "old", "new")]


def test_a_variable_of_the_command_line_wins():
    assert lines(GOOD, version="1.37")[0][1] == ("upgrade", "apply", "--to=1.37", "--max-unavailable=2")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_how_the_file_is_saved_makes_no_difference(tmp_path, encoding, end):
    path = tmp_path / "night.yaml"
    path.write_bytes(GOOD.replace("- status", "-\tstatus").replace("\n", end).encode(encoding))

    assert lines(read_text(path, kind="playbook", remedy="")) == lines(GOOD)


def test_lines_for_the_shell_keep_each_character(tmp_path):
    script = "cat <<E\n-\tx\u200b\u00a0y\n\nE"
    body = script.replace("\n", "\n      ")
    (tmp_path / "a.yaml").write_text(f"steps:\n  -\trun: |  # a here-document\n      {body}\n    when:\u00a0always\n")

    playbook, mistakes = parse(read_text(tmp_path / "a.yaml", kind="playbook", remedy=""), {})

    assert mistakes == []
    assert [(task.shell.strip(), task.when) for task in playbook.tasks] == [(script, "always")]


@pytest.mark.parametrize(
    ("text", "line", "names"),
    [
        ("", 1, ["`steps`"]),
        ("- drain: n1", 1, ["`steps:`"]),
        ("steps: [drian: n1]", 1, ["`drian`", "`drain`"]),
        ("steps:\n  - drain:\n      nodes: n1\n      forse: true", 4, ["`forse`", "`force`"]),
        ("steps:\n  - drain: {nodes: n1, force: perhaps}", 2, ["`force: perhaps`", "true or false"]),
        ("steps:\n  - drain: {nodes: n1, timeout: [1m, 2m]}", 2, ["`timeout`", "one value"]),
        ("steps:\n  - drain: {nodes: n1, timeout: }", 2, ["`timeout`", "no value"]),
        ("steps:\n  - drain: {nodes: n1, yes: true}", 2, ["`yes`", "orchestrator play FILE --yes"]),
        ("steps:\n  - etcd: backup", 2, ["`etcd`", "backup, list"]),
        ("steps:\n  - resume: last", 2, ["`resume`"]),
        ("steps:\n  - undo: last", 2, ["`undo`"]),
        ("steps:\n  - {drain: n1, cordon: n2}", 2, ["drain, cordon"]),
        ("steps:\n  - {run: x, drain: n1}", 2, ["`drain`", "`run`"]),
        ("steps:\n  - run:", 2, ["`run`"]),
        ("steps:\n  - {run: x, when: never}", 2, ["`when: never`", "ok, failed, always"]),
        ("steps:\n  - drain: ${nod}\nvars: {node: n1}", 2, ["`nod`", "`node`"]),
        ("vars: {a-b: 1}\nsteps: [status]", 1, ["`a-b`"]),
        ("vars: {version: }\nsteps: [status]", 1, ["-e version=VALUE"]),
        ("steps: [status]\nsteps: [status]", 2, ["`steps`", "line 1"]),
        ("hosts: all\nsteps: [status]", 1, ["`hosts`", "`cluster`"]),
        ("tasks: [status]", 1, ["`tasks`", "`steps`"]),
        ("steps:\n  - {shell: ls}", 2, ["`shell`", "`run`"]),
        ("steps:\n\t- status", 2, ["'\\t'", "spaces"]),
        ("steps: [status", 1, ["']'"]),
        ("- hosts: all\n  tasks: []", 1, ["Ansible"]),
        ("steps:\n  - run: [ls, id]", 2, ["`run: |`"]),
        ("steps:\n  - drain:\n    nodes: n1", 3, ["indent", "`nodes`", "`drain`"]),
        ("steps:\n  - drain: n1 --force", 2, ["`--force`", "`force: true`"]),
        ("steps:\n  - drain: n1 n2", 2, ["[n1, n2]"]),
        ("steps:\n  - drain: $node\nvars: {node: n1}", 2, ["`$node`", "`${node}`"]),
        ("steps:\n  - run: curl -H 'A: b' x: y", 2, ["mapping values", "quote"]),
        ("steps:\n  - etcd backup:\n      recipient: @/etc/recipients", 3, ["'@'", "quote"]),
    ],
)
def test_mistake_is_reported_with_its_line_and_the_fix(text, line, names):
    _, mistakes = lines(text)

    assert any(found.startswith(f"{line}: ") and all(name in found for name in names) for found in mistakes), mistakes


@pytest.mark.parametrize(
    ("step", "tool", "fix"),
    [
        ('etcd backup: {to: "{{ backups }}"}', "Ansible", "`${backups}`"),
        ('etcd list: {from: "{{backups|trim}}/x"}', "Ansible", "`${backups}`"),
        ("drain: {{ node }}", "Ansible", "`${node}`"),
        ("drain: ${{ inputs.node }}", "GitHub", "`${node}`"),
        ("run: 'cp x {{ backups }}'", "Ansible", "`$backups`"),
    ],
)
def test_variable_in_the_syntax_of_another_tool_is_one_mistake(step, tool, fix):
    [mistake] = lines(f"vars: {{backups: /srv}}\nsteps:\n  - {step}")[1]

    assert mistake.startswith("3: ")
    assert tool in mistake
    assert mistake.endswith(fix)


@pytest.mark.parametrize(
    "line",
    [
        "docker ps --format '{{.Names}}'",
        "kubectl get pods -o go-template='{{range .items}}{{.metadata.name}}{{\"x\"}}{{end}}'",
        "docker inspect -f '{{ json .State }}' a; helm template . --set 'a={{ other }}'",
    ],
)
def test_templates_of_other_programs_stay_as_they_are(line):
    assert lines(f"vars: {{backups: /srv}}\nsteps:\n  - run: |\n      {line}") == ([(f"{line}",)], [])


def test_anchors_and_merged_keys_are_those_of_yaml():
    text = (
        "steps:\n  - drain: &way {nodes: n1, force: true, timeout: 1m}\n  - drain: {<<: *way, nodes: n2, force: false}"
    )

    assert lines(text) == (
        [("drain", "--force", "--timeout=1m", "--", "n1"), ("drain", "--no-force", "--timeout=1m", "--", "n2")],
        [],
    )


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("version", "has no value"),
        ("version ", "has no value"),
        ("@vars.yaml", "must be NAME=VALUE"),
        ('{"a": "b=c"}', "must be NAME=VALUE"),
    ],
)
def test_variables_are_given_one_by_one(text, problem):
    with pytest.raises(BadUsage, match=problem):
        given_variables([text])


def test_all_mistakes_are_named_at_once():
    _, mistakes = lines("steps:\n  - drian: n1\n  - cordon: {nodes: n1, reson: x}\n  - when: never\n")

    assert [found.partition(":")[0] for found in mistakes] == ["2", "3", "4", "4"]


def test_a_variable_that_the_file_does_not_have_is_refused():
    [mistake] = lines(GOOD, verson="1.37")[1]

    assert "`verson`" in mistake
    assert "`version`" in mistake


@pytest.mark.parametrize("line", ["  window: 22-4", "  cluster: prod", "window:", "cluster:", "window: 9-5"])
def test_guard_that_would_be_lost_or_misread_is_refused(line):
    _, found = parse(f"vars:\n  a: b\n{line}\nsteps: [status]", {})

    assert [at for at, _ in found] == [2]


def test_used_variable_may_be_named_like_a_guard():
    assert parse("vars: {cluster: a}\nsteps: [run: echo $cluster]", {})[1] == []


@pytest.mark.parametrize("key", ["context", "yes", "typo"])
def test_misplaced_key_with_an_empty_list_is_reported_at_its_step(key):
    _, [mistake] = lines(f"steps:\n  - drain: {{{key}: []}}\n")

    assert mistake.startswith("2: ")
    assert f"`{key}`" in mistake


@pytest.mark.parametrize(
    "step",
    [
        "reboot: {selector: []}",
        "reboot: {nodes: []}",
        "reboot: []",
        "os-upgrade: {packages: []}",
        "drain: {node: a, pod-selector: []}",
    ],
)
def test_empty_list_that_would_widen_the_selection_is_a_mistake(step):
    _, [mistake] = lines(f"steps:\n  - {step}\n")

    assert "empty list" in mistake


@pytest.mark.parametrize("step", ["certificates renew: {skip-node: []}", "etcd backup: []"])
def test_harmless_empty_list_is_accepted(step):
    assert lines(f"steps:\n  - {step}\n")[1] == []

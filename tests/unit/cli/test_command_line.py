"""Commands in what the tool prints: each of them exists, and goes to the cluster that was meant."""

import ast
import re
import shlex
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.main import get_command

import orchestrator
from orchestrator.cli import command_line
from orchestrator.cli.command_line import find_command, option_names
from orchestrator.cli.main import app, explain
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.errors import BadUsage, GoalNotReached, Interrupted, Refused
from orchestrator.kube.kubeconfig import choose

ROOT = get_command(app)
SOURCES = Path(orchestrator.__file__).parent
#: What is put into a text when it is printed.
VALUE = "VALUE"
#: Words behind the program's name that are no command.
PROSE = ("orchestrator that ",)
NAMED = re.compile(r"(?<![\w./-])orchestrator (?=[a-z])(?!import)")
KUBECONFIG = """
current-context: prod
contexts:
- {name: prod, context: {cluster: prod, user: me}}
- {name: staging, context: {cluster: staging, user: me}}
"""


@pytest.fixture(autouse=True)
def home(monkeypatch, tmp_path):
    """A person with one kubeconfig, whose default context is production."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("KUBECONFIG", raising=False)
    (tmp_path / ".kube").mkdir()
    (tmp_path / ".kube/config").write_text(KUBECONFIG)
    yield tmp_path
    command_line.process.line = None


def line(text, program="orchestrator", **how):
    """The command line of this process, as it was typed."""
    command_line.process.line = command_line.CommandLine(program, ROOT, tuple(shlex.split(text)), **how)
    return command_line.process.line


def strings(node):
    """Each text of a module that is no docstring; what is put into it stands as VALUE."""
    if isinstance(node, ast.JoinedStr):
        yield node.lineno, "".join(v.value if isinstance(v, ast.Constant) else VALUE for v in node.values)
    elif isinstance(node, ast.Constant):
        if isinstance(node.value, str):
            yield node.lineno, node.value
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from strings(child)


def commands():
    """Every command that a text of the code names."""
    for path in sorted(SOURCES.rglob("*.py")):
        source = path.read_text()
        for at, text in strings(ast.parse(source)) if NAMED.search(source) else ():
            for match in NAMED.finditer(text):
                if not text[match.start() :].startswith(PROSE):
                    yield f"{path.relative_to(SOURCES)}:{at}", text[match.start() :]


def test_each_command_that_a_text_names_exists_with_its_flags_and_stays_on_staging():
    line("cordon node-9 --context staging")
    wrong, number = [], 0

    for where, text in commands():
        number += 1
        shown = command_line.complete(text)
        said = command_line.REST.match(text, len("orchestrator"))[0]
        said = said.partition(" -- ")[0]
        command, path = find_command(ROOT, said.split())
        if hasattr(command, "commands") and said.split()[len(path) :][:1] == [VALUE]:
            continue  # which one of the group is not known here
        flags = set(re.findall(r"(?<=\s)--?[a-z][a-z-]*", said)) - {"--help"}
        if not path or flags - {name for p in command.params for name in (*p.opts, *p.secondary_opts)}:
            wrong.append((where, text))
        elif not hasattr(command, "commands") and "--context" in option_names(command) and "--help" not in said:
            wrong += [] if "--context staging" in shown.splitlines()[0] else [(where, shown)]

    assert wrong == []
    assert number > 80


@pytest.mark.parametrize(
    ("words", "text", "shown"),
    [
        ("cordon n1 --context staging", "see `orchestrator runs`", "see `orchestrator runs`"),
        (
            "cordon n1 --context staging",
            "`orchestrator resume r-1` goes on, or orchestrator release r-1",
            "`orchestrator resume r-1 --context staging` goes on, or orchestrator release r-1 --context staging",
        ),
        ("cordon n1", "orchestrator release r-1", "orchestrator release r-1 --context prod"),
        ("cordon n1 --context=a:b", "orchestrator doctor; then", "orchestrator doctor --context a:b; then"),
        ("etcd status --ssh", "orchestrator hosts trust n1", "orchestrator hosts trust n1 --context prod --ssh"),
        (
            "etcd status --context staging",
            "orchestrator hosts trust --context staging n1",
            "orchestrator hosts trust --context staging n1",
        ),
        (
            "etcd backup --to /srv/a --to 's3://a b' --context staging --inventory 'my file'",
            "orchestrator etcd verify last",
            "orchestrator etcd verify last --context staging --inventory 'my file' --from /srv/a --from 's3://a b'",
        ),
        (
            "etcd backup --to cp-1:/opt/a.db --context staging",
            "orchestrator etcd restore cp-1:/opt/a.db",
            "orchestrator etcd restore cp-1:/opt/a.db --context staging",
        ),
        (
            "drain n1 --owner team --context staging",
            "orchestrator etcd status shows the members",
            "orchestrator etcd status --context staging shows the members",
        ),
        ("drain n1", "`orchestrator drain --help` shows", "`orchestrator drain --help` shows"),
        ("runs", "orchestrator status", "orchestrator status"),
        (
            "rehearse upgrade --context staging -- --max-unavailable=2",
            "orchestrator rehearse upgrade --keep -- --force",
            "orchestrator rehearse upgrade --keep --context staging -- --force",
        ),
    ],
)
def test_a_command_in_a_text_goes_where_the_typed_one_went(words, text, shown):
    line(words)

    assert command_line.complete(text) == shown
    assert command_line.complete(shown) == shown


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("kubectl get nodes; orchestrator runs", "kubectl --context staging get nodes; orchestrator runs"),
        ("see `kubectl -n shop get pod web -o yaml`", "see `kubectl --context staging -n shop get pod web -o yaml`"),
        ("kubectl api-resources lists all kinds", "kubectl --context staging api-resources lists all kinds"),
        ("sed s/a/b/ | kubectl replace -f -", "sed s/a/b/ | kubectl --context staging replace -f -"),
        ("kubectl cannot get nodes", "kubectl cannot get nodes"),
        ("microk8s kubectl uncordon NODE", "microk8s kubectl uncordon NODE"),
        ("kubectl --kubeconfig=/etc/kubernetes/admin.conf get nodes",) * 2,
    ],
)
def test_kubectl_in_a_text_goes_to_the_cluster_of_the_typed_command(text, shown):
    typed = line("status --context staging")

    assert typed.complete(text) == shown
    assert typed.complete(shown) == shown


def test_the_same_command_in_a_text_does_no_more_than_the_typed_one():
    line("drain n2 --kubeconfig K --context staging --pod-selector k8s-app=x --timeout 5m", "kubectl orchestrator")

    shown = command_line.complete("if that is meant: orchestrator drain n2 --ignore-daemonsets")

    assert shown == (
        "if that is meant: kubectl orchestrator drain n2 --ignore-daemonsets --kubeconfig K --context staging"
        " --pod-selector k8s-app=x --timeout 5m"
    )


@pytest.mark.parametrize(
    ("words", "suggested", "added"),
    [
        ("certificates replace-ca --keep-old --only etcd", "certificates replace-ca", " --only etcd"),
        ("cluster start --without n2 --timeout 5m", "cluster start", " --timeout 5m"),
        ("cluster stop --stage shop=nothing", "cluster stop --dry-run", ""),
        ("etcd restore --onto root@new --recovery-set set.age", "etcd restore", ""),
        ("reboot n1 n2 --if-required", "reboot n1", ""),
        ("upgrade apply --trial --files /srv/k8s", "upgrade apply --to 1.33", " --files /srv/k8s"),
        ("upgrade plan --trial", "upgrade plan", ""),
    ],
)
def test_suggested_command_does_not_get_a_typed_flag_that_changes_its_meaning(words, suggested, added):
    line(words)

    assert command_line.complete(f"orchestrator {suggested}") == f"orchestrator {suggested}{added} --context prod"


def test_retry_with_more_flags_keeps_the_mode_of_the_typed_command():
    line("certificates replace-ca --keep-old")

    said = explain(Refused("no", remedy="add --no-restart-pods"))

    assert said.endswith("orchestrator certificates replace-ca --keep-old --context prod --no-restart-pods\n")


def test_mode_options_are_options_of_their_commands():
    for name, options in command_line.MODE_OPTIONS.items():
        assert set(options) <= option_names(find_command(ROOT, name.split())[0])


@pytest.mark.parametrize(
    ("words", "shown"),
    [
        ("drain n1 n2 --timeout 5m --yes", "drain n2 --force --timeout 5m --context prod"),
        ("drain -l role=web --grace-period=5", "drain n2 --force --grace-period 5 --context prod"),
        ("drain n3 --timeout 5m", "drain n2 --force --context prod"),
    ],
)
def test_of_several_nodes_a_text_means_those_that_it_names(words, shown):
    line(words)

    assert command_line.complete("orchestrator drain n2 --force") == f"orchestrator {shown}"


@pytest.mark.parametrize(
    ("words", "flags", "shown"),
    [
        ("drain n1 --timeout 5m", ("--force",), "drain n1 --timeout 5m --context prod --force"),
        ("drain n1 --force --context x", ("--force",), "drain n1 --force --context x"),
        ("drain -l a=b --dry-run", ("--force",), "drain -l a=b --dry-run --context prod --force"),
        ("drain n1 --dry-run=server", ("--timeout", "9m"), "drain n1 --dry-run=server --context prod --timeout 9m"),
        ("drain n1 --context a", ("--context", "my own"), "drain n1 --context 'my own'"),
        ('drain n1 --reason "it\'s"', ("--timeout=1m",), "drain n1 --reason 'it'\"'\"'s' --context prod --timeout 1m"),
        (
            "etcd restore last --accept a -y",
            ("--accept no-spare", "--accept=a"),
            "etcd restore last --accept a -y --context prod --accept no-spare",
        ),
    ],
)
def test_an_error_prints_the_command_as_typed_with_the_flags_that_it_names(words, flags, shown):
    line(words)

    said = explain(Refused("no", remedy="if that is meant, add it", with_flags=flags))

    assert said == f"error: no\nhint: if that is meant, add it\nhint: orchestrator {shown}\n"


def test_flags_that_a_remedy_says_to_add_stand_in_the_command_below_it():
    line("drain n2 --kubeconfig K --context staging --pod-selector k8s-app=x --timeout 5m")

    said = explain(
        Refused("no", remedy="if that is meant, add --force\nif that is meant, add --force --ignore-daemonsets")
    )

    assert said.splitlines()[-1] == (
        "hint: orchestrator drain n2 --kubeconfig K --context staging --pod-selector k8s-app=x --timeout 5m --force"
        " --ignore-daemonsets"
    )


def test_a_flag_that_the_command_does_not_have_makes_no_command():
    line("status")

    assert explain(Refused("no", remedy="add --force")) == "error: no\nhint: add --force\n"


def test_a_password_in_what_was_typed_is_not_repeated():
    line("etcd backup --to s3://AKIA:hunter2@bucket")

    assert "hunter2" not in explain(BadUsage("no", remedy="x; orchestrator etcd list", with_flags=("--compress",)))


def test_the_context_in_force_is_named_though_the_default_was_switched_since(home):
    session = SimpleNamespace(choice=choose(None, None))
    line("drain n1", app=SimpleNamespace(connected=True, session=session, settings=ConnectionSettings(), origin=None))
    (home / ".kube/config").write_text(KUBECONFIG.replace("current-context: prod", "current-context: staging"))

    assert command_line.complete("orchestrator status") == "orchestrator status --context prod"


def test_a_kubeconfig_of_the_environment_is_named_where_there_is_a_usual_one_too(home, monkeypatch):
    one, other = home / "one", home / "other one"
    one.write_text("{current-context: a, contexts: [{name: a}]}")
    other.write_text("{contexts: [{name: b}]}")

    monkeypatch.setenv("KUBECONFIG", str(one))
    line("drain n1")
    single = command_line.complete("orchestrator status")
    monkeypatch.setenv("KUBECONFIG", f"{one}:{other}")
    line("drain n1")
    several = command_line.complete("orchestrator status")

    assert single == f"orchestrator status --kubeconfig {one}"
    assert several == f"KUBECONFIG='{one}:{other}' orchestrator status --context a"
    asked = command_line.complete("kubectl get nodes")
    assert asked == f"KUBECONFIG='{one}:{other}' kubectl --context a get nodes"
    assert command_line.complete(asked) == asked
    assert command_line.complete(several) == several


def test_a_kubeconfig_that_cannot_be_read_hides_no_error(home):
    (home / ".kube/config").write_text("contexts: [")
    line("drain n1 --timeout 5m")

    assert command_line.complete("orchestrator status") == "orchestrator status"


def test_with_a_single_context_nothing_has_to_be_named(home):
    (home / ".kube/config").write_text("{current-context: a, contexts: [{name: a}]}")
    line("drain n1")

    assert command_line.complete("orchestrator status") == "orchestrator status"


def test_a_resumed_run_names_the_command_that_began_it():
    origin = SimpleNamespace(run="drain-7", meta={"command": ["drain", "n1", "--pod-selector", "a=b"]})
    app = SimpleNamespace(connected=False, settings=ConnectionSettings(ssh=True), origin=origin)
    line("resume last --context staging", app=app)
    command = "orchestrator drain n1 --pod-selector a=b --context staging --force"

    assert command_line.complete("orchestrator drain n1 --force") == (
        "orchestrator drain n1 --force --pod-selector a=b --context staging"
    )
    assert explain(Refused("no", remedy="add it", with_flags=["--force"])).splitlines()[-1] == (
        f"hint: orchestrator release drain-7 --context staging && {command}"
    )
    assert command_line.complete("orchestrator hosts check n1") == "orchestrator hosts check n1 --context staging --ssh"


def test_a_stopped_run_says_once_how_it_goes_on():
    line("drain n1 --context staging")
    err = Interrupted("stopped", remedy="`orchestrator resume d-1` goes on, `orchestrator release d-1` undoes it")
    err.run = "d-1"

    assert explain(err).splitlines() == [
        "stopped",
        "go on:   orchestrator resume d-1 --context staging",
        "go back: orchestrator release d-1 --context staging",
    ]


@pytest.mark.parametrize(
    ("remedy", "lines"),
    [
        (
            "mend it, then `orchestrator resume d-1`, which repeats it",
            ["hint: mend it, then go on, which repeats it"],
        ),
        ("orchestrator resume d-1    # looks again", []),
    ],
)
def test_a_remedy_and_the_last_lines_do_not_name_the_same_command_twice(remedy, lines):
    err = GoalNotReached("late", remedy=remedy)
    err.run = "d-1"

    said = explain(err)

    assert said.count("orchestrator resume d-1") == 1
    assert said.endswith("go back: orchestrator release d-1\n")
    assert said.splitlines()[1:-2] == lines


def test_only_texts_for_people_are_completed_in_a_document():
    line("drain n1 --context staging")
    plain = "orchestrator status"

    shown = command_line.complete_document(
        {"name": plain, "remedies": [plain], "findings": [{"remedy": plain}]}, command_line.complete
    )

    full = f"{plain} --context staging"
    assert shown == {"name": plain, "remedies": [full], "findings": [{"remedy": full}]}


def test_a_failure_names_the_way_on_with_the_typed_cluster():
    line("drain n1 --context staging")
    err = GoalNotReached("late", remedy="see to it")
    err.run = "d-1"

    assert "hint: see to it\ngo on:   orchestrator resume d-1 --context staging\n" in explain(err)

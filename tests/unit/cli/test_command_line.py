"""Suggested commands are rendered with the flags that lead to the same cluster."""

import shlex
from types import SimpleNamespace

import pytest
from typer.main import get_command

from orchestrator.cli import command_line
from orchestrator.cli.main import explain, typer_app
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.errors import BadUsage, GoalNotReached, Interrupted, Refused
from orchestrator.kube.kubeconfig import choose
from orchestrator.messages import suggest

ROOT = get_command(typer_app)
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
    return tmp_path


def line(text, program="orchestrator", **how):
    """Set the command line of this process."""
    command_line.process.use(command_line.CommandLine(program, ROOT, tuple(shlex.split(text)), **how))


def rendered(text):
    return str(suggest.orchestrator("", *shlex.split(text)))


@pytest.mark.parametrize(
    ("typed", "suggested", "added"),
    [
        ("cordon n1 --context staging", "runs", ""),
        ("cordon n1 --context staging", "resume r-1", " --context staging"),
        ("cordon n1", "undo r-1", " --context prod"),
        ("cordon n1 --context=a:b", "doctor", " --context a:b"),
        ("etcd status --ssh", "hosts trust n1", " --context prod --ssh"),
        ("etcd status --context staging", "hosts trust --context other n1", ""),
        ("status --context staging", "certificates", " --context staging"),
        (
            "etcd backup --to /srv/a --to 's3://a b' --context staging --inventory 'my file'",
            "etcd verify last",
            " --context staging --inventory 'my file' --from /srv/a --from 's3://a b'",
        ),
        ("etcd backup --to cp-1:/opt/a.db --context staging", "etcd restore cp-1:/opt/a.db", " --context staging"),
        ("drain n1", "drain --help", ""),
        ("runs", "status", ""),
        ("certificates replace-ca --keep-old", "certificates replace-ca", " --context prod"),
    ],
)
def test_suggestion_gets_only_the_connection_flags(typed, suggested, added):
    line(typed)

    assert rendered(suggested) == f"orchestrator {suggested}{added}"


def test_flags_are_added_before_a_double_dash():
    line("status --context staging")

    assert rendered("rehearse upgrade -- --force") == "orchestrator rehearse upgrade --context staging -- --force"


@pytest.mark.parametrize("command", ["get nodes", "rollout status deployment/web -n shop", "any-new-verb"])
def test_every_kubectl_command_goes_to_the_same_cluster(command):
    line("status --context staging")

    assert str(suggest.kubectl(command)) == f"kubectl --context staging {command}"


def test_arguments_stay_text_in_a_shell():
    name = "a b; $(reboot) 'x'"
    line("status --context staging")

    assert shlex.split(str(suggest.orchestrator("etcd verify", name)))[3] == name
    assert shlex.split(str(suggest.kubectl("get pod", name)))[-1] == name


def test_suggestion_is_plain_without_a_command_line():
    assert (
        str(suggest.orchestrator("etcd list --from", "s3://a:secret@b"))
        == "orchestrator etcd list --from 's3://a:***@b'"
    )


def test_repeated_command_does_no_more_than_the_typed_one():
    line("drain n2 --kubeconfig K --context staging --pod-selector k8s-app=x --timeout 5m", "kubectl orchestrator")

    assert str(suggest.orchestrator("drain n2 --ignore-daemonsets").keeping_options()) == (
        "kubectl orchestrator drain n2 --ignore-daemonsets --kubeconfig K --context staging"
        " --pod-selector k8s-app=x --timeout 5m"
    )


def test_repeated_command_can_drop_an_option():
    line("certificates replace-ca --keep-old --only etcd")

    finish = suggest.orchestrator("certificates replace-ca").keeping_options(without=("--keep-old",))

    assert str(finish) == "orchestrator certificates replace-ca --only etcd --context prod"


@pytest.mark.parametrize(
    ("words", "shown"),
    [
        ("drain n1 n2 --timeout 5m --yes", "drain n2 --force --timeout 5m --context prod"),
        ("drain -l role=web --grace-period=5", "drain n2 --force --grace-period 5 --context prod"),
        ("drain --all --skip-node n1", "drain n2 --force --context prod"),
        ("drain n3 --timeout 5m", "drain n2 --force --context prod"),
    ],
)
def test_repeated_command_selects_only_its_own_nodes(words, shown):
    line(words)

    assert str(suggest.orchestrator("drain n2 --force").keeping_options()) == f"orchestrator {shown}"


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
def test_error_prints_the_typed_command_with_the_suggested_flags(words, flags, shown):
    line(words)

    said = explain(Refused("no", remedy="if that is meant, add it", with_flags=flags))

    assert said == f"error: no\nhint: if that is meant, add it\nhint: orchestrator {shown}\n"


def test_no_command_is_suggested_for_a_flag_that_it_does_not_have():
    line("status")

    assert explain(Refused("no", remedy="see", with_flags=["--force"])) == "error: no\nhint: see\n"


def test_password_in_the_typed_command_is_not_repeated():
    line("etcd backup --to s3://AKIA:hunter2@bucket")

    assert "hunter2" not in explain(
        BadUsage("no", remedy=suggest.orchestrator("etcd list"), with_flags=("--compress",))
    )


def test_suggestion_keeps_the_context_even_if_the_default_has_changed(home):
    session = SimpleNamespace(choice=choose(None, None))
    line("drain n1", app=SimpleNamespace(connected=True, session=session, settings=ConnectionSettings(), origin=None))
    (home / ".kube/config").write_text(KUBECONFIG.replace("current-context: prod", "current-context: staging"))

    assert rendered("status") == "orchestrator status --context prod"


def test_kubeconfig_from_the_environment_is_included_if_a_default_one_also_exists(home, monkeypatch):
    one, other = home / "one", home / "other one"
    one.write_text("{current-context: a, contexts: [{name: a}]}")
    other.write_text("{contexts: [{name: b}]}")

    monkeypatch.setenv("KUBECONFIG", str(one))
    line("drain n1")
    single = rendered("status")
    monkeypatch.setenv("KUBECONFIG", f"{one}:{other}")
    line("drain n1")
    several = rendered("status")

    assert single == f"orchestrator status --kubeconfig {one}"
    assert several == f"KUBECONFIG='{one}:{other}' orchestrator status --context a"
    asked = str(suggest.kubectl("get nodes"))
    assert asked == f"KUBECONFIG='{one}:{other}' kubectl --context a get nodes"


def test_a_kubeconfig_that_cannot_be_read_hides_no_error(home):
    (home / ".kube/config").write_text("contexts: [")
    line("drain n1 --timeout 5m")

    assert rendered("status") == "orchestrator status"


def test_single_context_needs_no_flags(home):
    (home / ".kube/config").write_text("{current-context: a, contexts: [{name: a}]}")
    line("drain n1")

    assert rendered("status") == "orchestrator status"


def test_resumed_run_shows_the_command_that_started_it():
    origin = SimpleNamespace(run="drain-7", meta={"command": ["drain", "n1", "--pod-selector", "a=b"]})
    app = SimpleNamespace(connected=False, settings=ConnectionSettings(ssh=True), origin=origin)
    line("resume last --context staging", app=app)
    command = "orchestrator drain n1 --pod-selector a=b --context staging --force"

    assert str(suggest.orchestrator("drain n1 --force").keeping_options()) == (
        "orchestrator drain n1 --force --pod-selector a=b --context staging"
    )
    assert explain(Refused("no", remedy="add it", with_flags=["--force"])).splitlines()[-1] == (
        f"hint: orchestrator undo drain-7 --context staging && {command}"
    )
    assert rendered("hosts check n1") == "orchestrator hosts check n1 --context staging --ssh"


def test_interrupted_run_says_once_how_to_resume():
    line("drain n1 --context staging")
    err = Interrupted("stopped", remedy=f"run `{suggest.orchestrator('resume d-1')}`")
    err.run = "d-1"

    first, resume, undo = explain(err).splitlines()

    assert first == "stopped"
    assert resume.endswith("orchestrator resume d-1 --context staging")
    assert undo.endswith("orchestrator undo d-1 --context staging")


def test_last_lines_do_not_repeat_the_command_of_a_hint():
    err = GoalNotReached("late", remedy=suggest.orchestrator("resume d-1"))
    err.run = "d-1"

    said = explain(err)

    assert said.count("orchestrator resume d-1") == 1
    assert said.endswith("orchestrator undo d-1\n")


def test_repeated_option_has_its_last_value():
    parsed = command_line.parse(ROOT, ["cordon", "n1", "--context", "prod", "--context", "staging"])

    assert parsed.value_of("--context") == "staging"


def test_suggestion_gets_the_last_of_repeated_contexts():
    line("cordon n1 --context staging --context prod --context staging")

    assert rendered("uncordon n1") == "orchestrator uncordon n1 --context staging"

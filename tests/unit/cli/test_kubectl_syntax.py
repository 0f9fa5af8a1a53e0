"""Command lines that are written for kubectl."""

import pytest
from typer.main import get_command

from orchestrator.cli.kubectl_syntax import normalized
from orchestrator.cli.main import typer_app

ROOT = get_command(typer_app)


@pytest.mark.parametrize(
    ("typed", "parsed"),
    [
        ("drain n1 --ignore-daemonsets=true --force=false", "drain n1 --ignore-daemonsets --no-force"),
        ("drain n1 --no-force=false -y=1", "drain n1 --force -y"),
        ("drain n1 --disable-eviction --disable-eviction=False", "drain n1"),
        ("drain n1 --dry-run=true", "drain n1 --dry-run"),
        ("drain --dry-run=false n1", "drain --dry-run=none n1"),
        ("drain --dry-run --force=t n1", "drain --dry-run --force n1"),
        ("cordon -l=zone=a -o=json", "cordon -l zone=a -o json"),
        ("--context prod --kubeconfig=/k drain n1", "drain --context prod --kubeconfig=/k n1"),
        ("-n shop etcd --context prod status", "etcd status -n shop --context prod"),
        ("--v=6 -v 4 drain n1 --v 0 -v=2 -v9", "drain --verbose --verbose n1 --verbose --verbose"),
        ("--context prod runs show last", "runs show last"),
        ("--context prod runs", "runs"),
        ("-v4 cordon n1", "cordon --verbose n1"),
        ("drain -yq --yes=false -vl -v2", "drain -q -v -l -v2"),
    ],
)
def test_kubectl_spellings_are_rewritten(typed, parsed):
    assert normalized(ROOT, typed.split()) == parsed.split()


@pytest.mark.parametrize(
    "typed",
    [
        "cordon n1 --reason --force=true",  # a value
        "node run n1 -- tool --force=true -v=4",
        "drain -v 4",  # a node
        "drain n1 --force=maybe",
        "reboot n1 --ssh=false",  # a setting may have turned it on
        "cordon -lzone=a",
    ],
)
def test_other_words_stay_as_typed(typed):
    assert normalized(ROOT, typed.split()) == typed.split()


@pytest.mark.parametrize(
    ("typed", "named"),
    [
        ("-n shop etcd restore last", "no such option: -n"),  # it would restore all namespaces
        ("--context prod drian", "'drain'"),
        ("play --as jo", "no such option: --as"),
        ("status --as jo --contexts a", "--as cannot be used with --contexts"),
        ("status --as-group admins", "--as USER"),
        ("status --request-timeout soon", "--request-timeout"),
    ],
)
def test_flag_that_would_not_apply_is_refused(cli, typed, named):
    code, _, err = cli(*typed.split())

    assert code == 2
    assert named in err

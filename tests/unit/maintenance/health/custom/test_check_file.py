"""`health-checks` as people write them, in the settings file and in playbooks."""

import json
from pathlib import Path

import pytest

from orchestrator.cli import settings_file
from orchestrator.formats.yaml_file import compose
from orchestrator.maintenance.automation.playbooks.file import parse
from orchestrator.maintenance.health.custom import settings
from orchestrator.maintenance.health.custom.matchers import parse_matcher
from orchestrator.maintenance.health.custom.settings import BUILTIN, RollSettings

CHECK = "health-checks:\n  - name: a\n"


def read(text):
    root, mistakes = compose(text)
    found, more = settings.read(root, Path("/etc/prod.yaml"))
    return found, [(line + 1, what) for line, what in (*mistakes, *more)]


def test_builtin_checks_are_a_valid_settings_file():
    assert settings_file.list_mistakes(BUILTIN) == []
    assert [check.name for check in settings.defaults().checks] == ["rook-ceph", "longhorn"]


def test_guide_has_a_valid_example_and_describes_every_key():
    docs = Path(__file__).parents[5] / "docs"
    guide = (docs / "how-to/health-checks.md").read_text()

    found, mistakes = read(guide.partition("```yaml\n")[2].partition("```")[0])

    assert (len(found.checks), found.timeout_s, mistakes) == (3, 7200, [])
    assert [key for key in settings.file.KEYS if f"`{key}" not in guide] == []


def test_check_knows_its_line_and_its_directory():
    found, _ = read(f"\n{CHECK}    command: ./check.sh\n    storage: Yes\n")

    [check] = found.checks
    assert (check.source, check.directory, check.storage) == ("/etc/prod.yaml:3", "/etc", True)


@pytest.mark.parametrize(
    ("text", "line", "why"),
    [
        ("health-checks: longhorn", 1, "must be a list"),
        ("health-checks:\n  - longhorn", 2, "must have `name`"),
        ("health-checks:\n  - command: x", 2, "has no `name`"),
        ("health-checks:\n" + "  - {name: a, command: x}\n" * 101, 2, "up to 100"),
        (CHECK, 2, "exactly one of"),
        (f"{CHECK}    command: x\n    alertmanager: http://a", 2, "exactly one of"),
        (f"{CHECK}    command: x\n  - name: a\n    command: y", 4, "already a check"),
        (f"{CHECK}    command: x\n    stable_for: 1m", 4, "did you mean `stable-for`"),
        (f"{CHECK}    command: x\n    stable-for: 5", 4, "90s"),
        (f"{CHECK}    command: x\n    storage: maybe", 4, "true or false"),
        (f"{CHECK}    command: x\n    for: create", 4, "only applies to a check with `objects`"),
        (f"{CHECK}    command: [a, b]", 3, "a single value"),
        (f"{CHECK}    command:", 3, "no value"),
        (f"{CHECK}    objects: pods", 2, "`for` is missing"),
        (f"{CHECK}    objects: pods -A\n    for: create", 3, "TYPE/NAME"),
        (f"{CHECK}    objects: pods\n    for:\n      - create\n      - Ready", 6, "condition=Ready"),
        (f"{CHECK}    objects: pods\n    for: create\n    selector: a b", 5, "a b"),
        (f"{CHECK}    objects: pods\n    for: create\n    reasons: {{.status.reason}}", 5, "in quotes"),
        (f"{CHECK}    alertmanager: alertmanager:9093", 3, "NAMESPACE/SERVICE:PORT"),
        (f"{CHECK}    alertmanager: https://ann:hunter2@alerts", 3, "~/.netrc"),
        (f'{CHECK}    alertmanager: http://a\n    matchers: a="1",b="2"', 4, "separate items"),
        (f'{CHECK}    alertmanager: http://a\n    matchers: a=~"("', 4, "regular expression"),
        ("health-timeout: soon", 1, "health-timeout"),
    ],
)
def test_mistake_is_reported_with_its_line(text, line, why):
    _, mistakes = read(text)

    assert [(at, why in what) for at, what in mistakes] == [(line, True)], mistakes
    assert "hunter2" not in mistakes[0][1]


def test_later_file_replaces_and_turns_off_checks_by_name():
    own, mistakes = read(f"{CHECK}    command: x\n  - {{name: longhorn, enabled: false}}\nload-balancer-delay: 0")

    merged = settings.defaults().overridden_by(own).overridden_by(RollSettings(timeout_s=5.0))

    assert mistakes == []
    assert [check.name for check in merged.enabled_checks] == ["rook-ceph", "a"]
    assert (merged.timeout_s, merged.balancer_delay_s) == (5, 0)


def test_empty_list_has_no_checks():
    assert read("health-checks:\n") == (RollSettings(), [])


def test_playbook_fills_in_variables_except_in_commands():
    text = (
        f"""vars: {{url: "http://a"}}\n{CHECK}    alertmanager: ${{url}}\n  - name: b\n    command: curl ${{url}}\n"""
    )

    playbook, mistakes = parse(f"{text}steps: [status]", {})

    assert mistakes == []
    assert [check.alertmanager or check.command for check in playbook.settings.checks] == ["http://a", "curl ${url}"]
    assert playbook.environment.keys() == {"url", "ORCHESTRATOR_VAR_url", settings.FROM_PLAYBOOK}


def read_matchers(*matchers):
    return read(f"{CHECK}    alertmanager: http://a\n    matchers: {json.dumps(matchers)}")


@pytest.mark.parametrize("value", ["'a|b'", "`a|b`", "\u201ca|b\u201d", "\u201ea|b\u201c", "\u2018a|b\u2019"])
def test_other_quotes_in_a_matcher_mean_double_quotes(value):
    found, mistakes = read_matchers(f"severity =~ {value}", "severity!=a", "team=~c.*")

    assert (found.checks[0].matchers[0], mistakes) == ('severity=~"a|b"', [])


def test_stored_matcher_keeps_its_meaning():
    assert not parse_matcher("a=~'*'").holds({"a": "b"})


@pytest.mark.parametrize(
    "matchers",
    [
        *(
            [text]
            for text in ("a='b", "a=b or c", "a!=~b", 'a="b|c"', "a=Kube*", "a=~b | c", "a=~[[:digit:]]", "a!~.*")
        ),
        ["a=b", "a=c"],
        ["a=~b|c", "a!=b", "a!=c"],
        ["a=~b.*", "a!~b.*"],
        ["a=b"] * 501,
    ],
)
def test_matchers_that_select_nothing_are_refused(matchers):
    assert [line for line, _ in read_matchers(*matchers)[1]] == [4]


@pytest.mark.parametrize(
    "lines",
    [
        "for: condition=Ready!=False",
        "for: condition=Ready,Synced",
        "for: jsonpath=.a>=2",
        "for: jsonpath=.a=\u201cb\u201d",
        "for: [jsonpath=.a, jsonpath=.a=b, jsonpath=.a=c]",
        "for: [condition=Ready, condition=ready=False]",
        "for: [delete, condition=Ready]",
        "for: delete\n    unless: condition=Ready",
        "optional: true\n    for: create",
        "selector: x,a=b,a=c\n    for: delete",
    ],
)
def test_object_check_that_cannot_work_is_refused(lines):
    assert [line for line, _ in read(f"{CHECK}    objects: pods\n    {lines}")[1]] == [4]


@pytest.mark.parametrize(("name", "stored"), [("cafe\u0301", "caf\u00e9"), ("\u0921\u0947", "\u0921\u0947")])
def test_name_may_have_combining_marks(name, stored):
    found, mistakes = read(f"health-checks: [{{name: {name}, command: x}}]")

    assert (found.checks[0].name, mistakes) == (stored, [])


@pytest.mark.parametrize(("name", "why"), [("a/b", "'/'"), ("a" * 64, "63"), (".a", "must start")])
def test_invalid_name_is_refused_with_the_cause(name, why):
    [(_, what)] = read(f"health-checks: [{{name: {name}, command: x}}]")[1]

    assert why in what

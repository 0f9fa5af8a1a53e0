"""The findings of the data check, from the responses of two API servers."""

import json

import pytest

from orchestrator.commands.upgrade.try_data.facts import findings, not_tried, parse_data_check, without_known

WEB = "deployments/shop/web"
UNSERVED = ("unserved", 0, "")


def status(message="", **causes):
    listed = [{"field": field.replace("_", "."), "message": text} for field, text in causes.items()]
    return json.dumps({"kind": "Status", "message": message, "details": {"causes": listed} if causes else None})


UNDECODED = ("update", 500, status('no kind "X" is registered for version "a/v1alpha1" in scheme "pkg/scheme.go:30"'))
TIMED_OUT = ("update", 500, status("etcdserver: request timed out"))
INVALID = ("update", 422, status("is invalid", spec_size="Required value"))
NOT_NEW = ("create", 422, status("is invalid", spec_size="Required value"))


def answer(new, present=None, *, key=WEB, more="@@asked present\n"):
    said = "".join(
        f"@@{role} {each[0]} {each[1]}\n {key}\n {each[2]}\n\n"
        for role, each in (("new", new), ("present", present))
        if each
    )
    return f"@@objects 7 /registry/\n{said}@@asked new\n{more}"


def problems(*words, **more):
    return [(p.check, p.field, p.message) for p in parse_data_check("v1.34.3", "cp-1", answer(*words, **more)).problems]


@pytest.mark.parametrize(
    ("new", "present", "check"),
    [
        (UNDECODED, None, "DataUnreadable"),
        (UNDECODED, UNSERVED, "DataUnreadable"),
        (UNDECODED, INVALID, "DataUnreadable"),
        (UNDECODED, UNDECODED, "DataDamaged"),
        (UNSERVED, None, "DataUnreadable"),
        (UNSERVED, NOT_NEW, "DataUnreadable"),
        (UNSERVED, UNSERVED, None),
        (INVALID, None, "DataRefused"),
        (INVALID, NOT_NEW, "DataRefused"),
        (INVALID, INVALID, "DataDamaged"),
        (NOT_NEW, None, "DataNotCreatable"),
        (NOT_NEW, ("create", 422, status(spec_size="worded otherwise")), None),
        (NOT_NEW, ("create", 422, status(spec_other="Required value")), "DataNotCreatable"),
        (TIMED_OUT, None, "DataNotTried"),
        (INVALID, TIMED_OUT, "DataNotTried"),
        (("create", 500, status("allocator not ready")), None, "DataNotTried"),
        (("update", 404, "404 page not found"), None, "DataNotTried"),
    ],
)
def test_the_finding_is_the_difference_between_the_two_versions(new, present, check):
    assert [found[0] for found in problems(new, present)] == ([check] if check else [])


def test_a_pod_that_could_not_be_created_again_is_an_error():
    assert problems(NOT_NEW, key="pods/shop/web-1") == [("DataRefused", "spec.size", "Required value")]


def test_an_object_is_reported_with_its_key():
    [problem] = parse_data_check("v1.34.3", "cp-1", answer(UNDECODED, UNSERVED, key="minions/node-1")).problems

    assert (problem.kind, problem.namespace, problem.name, problem.key) == (
        "Node",
        "",
        "node-1",
        "/registry/minions/node-1",
    )
    assert problem.message.startswith('no kind "X" is registered for version "a/v1alpha1";')
    assert "etcdctl" in problem.message


def test_without_the_current_version_nothing_is_an_error():
    assert [found[:2] for found in problems(INVALID, more="@@ended present\n")] == [("DataNotTried", "spec.size")]


def test_incomplete_discovery_does_not_count_as_a_removed_kind():
    assert [found[0] for found in problems(UNSERVED, more="@@unready new\n@@asked present\n")] == ["DataNotTried"]


@pytest.mark.parametrize(
    ("key", "message", "shown"),
    [
        ("secrets/a/b", 'Invalid value: "hunter2": must be short', "Invalid value: …: must be short"),
        ("secrets/a/b", "Invalid value: []byte{0x68, 0x75}", "Invalid value: …"),
        ("secrets/a/b", "cannot parse 'hunter2", "cannot parse …"),
        ("example.com/widgets/a/b", "Object 'Kind' is missing in '{\"a\":\n\"hunter2\"}'", "Object 'Kind' is missing"),
        (WEB, "Internal error occurred: a\x1b[2J\nb", "a [2J b"),
        (WEB, "x" * 500, "x" * 399 + "…"),
    ],
)
def test_a_message_is_one_short_line_without_stored_values(key, message, shown):
    assert problems(("update", 500, status(message)), key=key)[0][2] == shown


def test_object_that_needs_a_conversion_webhook_is_not_checked():
    [(check, _, message)] = problems(("update", 500, status("conversion webhook for a/v1, Kind=A failed")))

    assert check == "DataNotTried"
    assert "conversion webhook" in message


@pytest.mark.parametrize(
    ("said", "why"),
    [
        ("@@missing curl\n", "curl"),
        ("@@failed room\n 5 MiB of memory are available\n", "5 MiB of memory are available"),
        ("@@failed restore\n first\n no space left\n", "snapshot: no space left"),
        ("@@ended new\n E0101 10:00:00.1 7 run.go:72] unknown gate\n", ": unknown gate"),
        ("@@ended new\n", "API server"),
        ("", "API server"),
    ],
)
def test_data_check_that_cannot_run_is_one_warning(said, why):
    [finding] = findings(parse_data_check("v1.34.3", "cp-1", said))

    assert (finding.check, finding.severity, finding.where) == ("DataNotTried", "warning", "cp-1")
    assert why in finding.text


def test_a_finding_counts_objects_and_lists_the_first_ones():
    twice = status(spec_a="Required value", spec_b="Too long")
    said = "".join(f"@@new update 422\n deployments/shop/web-{n}\n {twice}\n" for n in range(30))

    note, error = findings(parse_data_check("v1.34.3", "cp-1", answer(None, more=f"{said}@@asked present\n")))

    assert (note.check, "7 objects" in note.text) == ("DataTried", True)
    assert (error.check, "30 objects" in error.text) == ("DataRefused", True)
    assert error.detail.splitlines()[0] == "Deployment shop/web-0: spec.a: Required value"
    assert ["21" in line and "-o json" in line for line in error.detail.splitlines()[39:]] == [True]


def test_a_later_version_repeats_nothing_of_an_earlier_one():
    first, second = (parse_data_check(version, "cp-1", answer(INVALID)) for version in ("v1.34.3", "v1.35.4"))

    assert [f.check for f in findings(without_known(second, [first]))] == ["DataTried"]
    assert [f.check for f in findings(without_known(second, [not_tried("v1.34.3", "cp-1", "")]))] == [
        "DataTried",
        "DataRefused",
    ]

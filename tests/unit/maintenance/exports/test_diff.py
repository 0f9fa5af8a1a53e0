"""Compare two exports."""

import json
import re

import pytest

from orchestrator.cli.main import main
from orchestrator.commands.resources.diff.command import diff
from orchestrator.errors import BadUsage
from orchestrator.maintenance.exports.compare import LEFT_OUT, FieldChange, ObjectKey, compare
from orchestrator.maintenance.exports.files import as_file
from orchestrator.maintenance.exports.layout import INDEX

WEB = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web", "namespace": "shop"},
    "spec": {"replicas": 2, "args": ["a", "b"], "containers": [{"name": "app", "image": "app:1"}, {"name": "log"}]},
}
KEY = ObjectKey("shop", "apps", "Deployment", "web")


def changed(**spec):
    return {**WEB, "spec": {**WEB["spec"], **spec}}


def secret(**fields):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "namespace": "shop"}, **fields}


def fields(before, after):
    return [change for changes in compare([before], [after]).changed.values() for change in changes]


def test_the_same_objects_in_another_order_are_the_same():
    other = {**WEB, "metadata": {"name": "api"}}

    assert compare([WEB, other], [other, WEB]).same


def test_objects_are_added_removed_and_changed():
    other = {**WEB, "metadata": {"name": "api"}}

    found = compare([WEB], [other])

    assert (found.removed, found.added, found.same) == ((KEY,), (ObjectKey("", "apps", "Deployment", "api"),), False)


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["b", "a"], FieldChange("spec.initContainers", '["a", "b"]', '["b", "a"]')),
        (["b"], FieldChange("spec.initContainers[a]", '{"name": "a"}', None)),
        (["a", "a"], FieldChange("spec.initContainers[1].name", '"b"', '"a"')),
    ],
)
def test_order_of_init_containers_is_compared(names, expected):
    before = changed(initContainers=[{"name": "a"}, {"name": "b"}])
    after = changed(initContainers=[{"name": name} for name in names])

    assert fields(before, after) == [expected]


def test_last_duplicate_object_wins():
    other = changed(replicas=3)

    assert compare([other, WEB], [other, WEB]).same
    assert not compare([WEB, other], [other, WEB]).added


def test_object_without_a_namespace_is_matched_by_kind_and_name(tmp_path):
    bare = {**changed(replicas=3), "metadata": {"name": "web"}}
    for name, manifests in {
        "git": [bare],
        "one": [WEB],
        "two": [WEB, {**WEB, "metadata": {"name": "web", "namespace": "b"}}],
    }.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "a.json").write_text("".join(map(json.dumps, manifests)))

    found = diff(tmp_path / "git", tmp_path / "one")
    unknown = diff(tmp_path / "git", tmp_path / "two")

    assert found.changed == {KEY: (FieldChange("spec.replicas", "3", "2"),)}
    [note] = found.notes
    assert "1 object" in note
    assert (len(unknown.added), len(unknown.removed), unknown.notes) == (2, 1, ())


@pytest.mark.parametrize(
    ("spec", "path", "before", "after"),
    [
        ({"replicas": 3}, "spec.replicas", "2", "3"),
        ({"replicas": True}, "spec.replicas", "2", "true"),
        ({"a.b/c": None}, "spec[a.b/c]", None, "null"),
        ({"args": ["a"]}, "spec.args[1]", '"b"', None),
        ({"containers": [{"name": "log"}, {"name": "app"}]}, "spec.containers[app].image", '"app:1"', None),
    ],
)  # fmt: skip
def test_the_smallest_field_that_differs_is_reported(spec, path, before, after):
    assert fields(WEB, changed(**spec)) == [FieldChange(path, before, after)]


def test_values_of_secrets_are_not_in_the_difference():
    before = secret(data={"password": "aHVudGVyMg==", "old": "eA=="}, type="Opaque")
    after = secret(data={"password": "czNjcjN0", "new": "eA=="}, type="Opaque")

    assert fields(before, after) == [
        FieldChange("data.new", None, "", secret=True),
        FieldChange("data.old", "", None, secret=True),
        FieldChange("data.password", "", "", secret=True),
    ]


def test_a_secret_without_its_values_is_compared_by_its_keys():
    whole, left_out = secret(data={"a": "eA=="}, type="Opaque"), secret(**{LEFT_OUT: {"type": "Opaque", "keys": ["a"]}})
    fewer = secret(**{LEFT_OUT: {"type": "Opaque", "keys": []}})

    assert (compare([whole], [left_out]).same, compare([whole], [left_out]).secrets_not_compared) == (True, 1)
    assert fields(whole, fewer) == [FieldChange("keys[0]", '"a"', None)]


def test_encrypted_secrets_are_compared_by_their_source_hash():
    one, other = (secret(**{LEFT_OUT: {"encrypted": text}}) for text in "ab")

    assert compare([one], [one]) == compare([], [])
    assert fields(one, other) == [FieldChange("encrypted", "", "", secret=True)]


# ---- the command ------------------------------------------------------------------------------------------------


@pytest.fixture
def run(tmp_path, capsys):
    def called(before, after, *words):
        for name, objects in (("a", before), ("b", after)):
            (tmp_path / name).mkdir(exist_ok=True)
            for number, manifest in enumerate(objects):
                (tmp_path / name / f"{number}.yaml").write_bytes(as_file(manifest, {}))
        with pytest.raises(SystemExit) as end:
            main(["resources", "diff", str(tmp_path / "a"), str(tmp_path / "b"), *words])
        return end.value.code, capsys.readouterr().out

    return called


def test_text_shows_a_change_from_string_to_number(run):
    _, out = run([changed(port="80")], [changed(port=80)])

    assert 'spec.port: "80" → 80' in out


def test_text_shows_the_changed_fields(run):
    text = "one\ntwo\n"
    before = [changed(text=text), secret(data={"a": "aHVudGVyMg=="})]

    code, out = run(before, [changed(text="one\n2\n", replicas=3), secret(data={"a": "eA=="})])

    assert code == 3
    assert (
        out
        == """\
changed  Secret shop/db
  data.a: changed (value hidden)
changed  Deployment shop/web
  spec.replicas: 2 → 3
  spec.text:
    - two
    + 2
0 added, 0 removed, 2 changed
"""
    )


def test_long_texts_are_cut_and_control_characters_escaped(run):
    _, out = run([changed(a="x" * 200, b="a", c="1\n" * 60_000)], [changed(a="y" * 200, b="\x1b[2J", c="2\n" * 60_000)])

    assert "\x1b" not in out
    assert max(map(len, out.splitlines())) <= 80


def test_long_lines_show_the_part_that_differs(run):
    _, out = run([changed(command="x" * 200 + " --level=3 " + "y" * 100)], [changed(command="x" * 200 + " --level=4")])

    before, after = out.splitlines()[2:4]
    assert re.fullmatch(r"    - …x+ --level=3 y+…", before)
    assert re.fullmatch(r"    \+ …x+ --level=4", after)
    assert len(before) <= 80


def test_identical_exports_as_text_and_json(run):
    code, out = run([WEB], [WEB], "-o", "json")
    other, changes = run([WEB], [changed(replicas=3)], "-o", "json")

    assert (code, json.loads(out)["same"], other) == (0, True, 3)
    field = {"path": "spec.replicas", "before": "2", "after": "3", "secret": False}
    assert json.loads(changes)["objects"][0]["fields"] == [field]


def test_unreliable_comparison_has_notes(tmp_path, run):
    for name, index in (("a", {"complete": False, "unread": {"example.com/v1": "down"}}), ("b", {"raw": True})):
        (tmp_path / name).mkdir()
        (tmp_path / name / INDEX).write_bytes(as_file({"format": 1, **index}, {}))

    code, out = run([WEB], [WEB])

    assert code == 0
    assert re.search(rf"note: {tmp_path / 'a'} .*example.com/v1\n", out)
    assert re.search(r"note: .*\(raw\)\n", out)


@pytest.mark.parametrize("words", [["a"], ["a", "b", "--live"]])
def test_exactly_two_sides_are_required_for_exports(words, capsys):
    with pytest.raises(SystemExit) as end:
        main(["resources", "diff", *words])

    assert end.value.code == 2
    assert "--live" in capsys.readouterr().err


def test_health_check_node_port_is_compared_if_both_exports_have_it():
    def service(**spec):
        return [{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec}]

    assert compare(service(), service(healthCheckNodePort=31000)).same
    assert not compare(service(healthCheckNodePort=31001), service(healthCheckNodePort=31000)).same


def test_merge_conflict_in_omitted_secret_reports_the_file(tmp_path):
    file = tmp_path / "shop/secrets/db.left-out"
    file.parent.mkdir(parents=True)
    file.write_text("type: Opaque\n<<<<<<< HEAD\nkeys: [a]\n=======\nkeys: [b]\n>>>>>>> main\n")
    with pytest.raises(BadUsage, match=re.escape(str(file))):
        diff(tmp_path, tmp_path)


def test_string_data_counts_among_the_keys_of_a_secret():
    written = secret(data={"b": "eA=="}, stringData={"a": "x"}, type="Opaque")

    assert compare([written], [secret(**{LEFT_OUT: {"type": "Opaque", "keys": ["a", "b"]}})]).same

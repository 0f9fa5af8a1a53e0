"""The files of an export: written, replaced, packed and read."""

import random
import stat

import pytest

from orchestrator.errors import BadUsage
from orchestrator.maintenance.exports.files import ExportWriter, as_file
from orchestrator.maintenance.exports.read_export import read_export

KINDS = [{"apiVersion": "v1", "kind": "ConfigMap", "resource": "configmaps", "namespaced": True}]
FACTS = {
    "ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "é\n"}],
    "managedFields": [{"manager": "helm", "fieldsV1": {"f:data": {}}}],
}


def config(name, text="x"):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": text}}


def export(target, *names, text="x", keeps=lambda ref: False):
    with ExportWriter(target, private=False) as writer:
        for name in names:
            writer.add(f"shop/configmaps/{name}.yaml", as_file(config(name, text), FACTS))
        writer.finish({"complete": True, "kinds": KINDS}, should_keep=keeps)


@pytest.mark.parametrize("name", ["export", "export.tar.zst"])
def test_an_export_is_read_as_it_was_written(tmp_path, name):
    export(tmp_path / name, "b", "a")

    found = read_export(tmp_path / name)

    assert (found.index["complete"], found.index["kinds"]) == (True, KINDS)
    assert list(found.objects()) == [(f"shop/configmaps/{name}.yaml", config(name), FACTS) for name in "ab"]


def test_the_same_objects_give_the_same_archive(tmp_path):
    export(tmp_path / "1.tar.zst", "a", "b")
    export(tmp_path / "2.tar.zst", "b", "a")

    assert (tmp_path / "1.tar.zst").read_bytes() == (tmp_path / "2.tar.zst").read_bytes()


def test_files_of_deleted_objects_are_removed_and_user_files_are_kept(tmp_path):
    export(tmp_path, "a", "b", "c")
    people = [tmp_path / "README.md", tmp_path / ".git" / "config", tmp_path / "apps" / "base" / "web.yaml"]
    for file in people:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("mine")
    before = (tmp_path / "shop/configmaps/a.yaml").stat().st_mtime_ns

    export(tmp_path, "a", keeps=lambda ref: ref.name == "c")

    assert {file.name for file in (tmp_path / "shop/configmaps").iterdir()} == {"a.yaml", "c.yaml"}
    assert (tmp_path / "shop/configmaps/a.yaml").stat().st_mtime_ns == before
    assert [file.read_text() for file in people] == ["mine"] * 3


def test_an_interrupted_export_is_not_complete_and_can_be_repeated(tmp_path):
    with ExportWriter(tmp_path, private=False) as writer:
        writer.add("shop/configmaps/old.yaml", as_file(config("old"), {}))

    assert read_export(tmp_path).index["complete"] is False
    export(tmp_path, "a")
    assert [found.path for found in read_export(tmp_path).objects()] == ["shop/configmaps/a.yaml"]


def test_a_directory_with_other_files_is_refused(tmp_path):
    (tmp_path / "thesis.txt").touch()

    with pytest.raises(BadUsage, match=r"thesis\.txt"):
        export(tmp_path, "a")

    assert [file.name for file in tmp_path.iterdir()] == ["thesis.txt"]


def test_secrets_are_written_only_where_nobody_else_can_read(tmp_path):
    tmp_path.chmod(0o755)
    with pytest.raises(BadUsage, match="0755"):
        ExportWriter(tmp_path, private=True)

    with ExportWriter(tmp_path / "new", private=True) as writer:
        writer.add("shop/secrets/a.yaml", b"a")
        writer.finish({}, should_keep=lambda ref: False)

    modes = {stat.S_IMODE(path.stat().st_mode) for path in (tmp_path / "new").rglob("*") if path.is_file()}
    assert (modes, stat.S_IMODE((tmp_path / "new").stat().st_mode)) == ({0o600}, 0o700)


def test_invalid_text_after_a_byte_order_mark_is_reported_with_its_line(tmp_path):
    (tmp_path / "a.yaml").write_bytes(b"\xef\xbb\xbfkind: List\n# \xe4nderung\n")

    with pytest.raises(BadUsage, match=r"a\.yaml:2: invalid UTF-8"):
        list(read_export(tmp_path / "a.yaml").objects())


def test_handwritten_manifests_are_read_in_any_layout_and_encoding(tmp_path):
    (tmp_path / "a.yml").write_text("---\n" + as_file(config("a"), {}).decode() + "---\n# nothing\n", encoding="utf-16")
    (tmp_path / "b.json").write_bytes(as_file({"apiVersion": "v1", "kind": "List", "items": [config("b")]}, {}))
    (tmp_path / "c.yaml").write_text("apiVersion: v1\nkind: List\nitems:\n")
    (tmp_path / "notes.txt").write_text("no manifest")

    assert [found.manifest for found in read_export(tmp_path).objects()] == [config("a"), config("b")]
    assert [found.manifest for found in read_export(tmp_path / "a.yml").objects()] == [config("a")]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a: b\n c: [", "a.yaml:2"),
        ("{apiVersion: v1, kind: Pod, metadata: {}}", "Kubernetes object"),
        ("{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: 2026}}", "Kubernetes object"),
    ],
)
def test_invalid_manifest_is_reported(tmp_path, text, message):
    (tmp_path / "a.yaml").write_text(text)

    with pytest.raises(BadUsage, match=message):
        list(read_export(tmp_path).objects())


def test_files_of_other_tools_next_to_manifests_are_skipped_and_counted(tmp_path):
    (tmp_path / "a.yaml").write_bytes(as_file(config("a"), {}))
    (tmp_path / "kustomization.yaml").write_text("apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization")
    (tmp_path / "kind.yaml").write_text("apiVersion: kind.x-k8s.io/v1alpha4\nkind: Cluster")
    (tmp_path / "renovate.json").write_text('{"extends": []}')
    (tmp_path / "values.yaml").write_text("- a")
    export = read_export(tmp_path)

    assert [found.manifest for found in export.objects()] == [config("a")]
    assert list(export.notes()) == [
        "skipped 4 files without objects: kind.yaml, kustomization.yaml, renovate.json, values.yaml"
    ]


def test_helm_template_gets_a_hint(tmp_path):
    (tmp_path / "a.yaml").write_text("apiVersion: v1\nkind: Pod\nmetadata:\n  name: {{ .Values.name }}-a\n")

    with pytest.raises(BadUsage) as refused:
        list(read_export(tmp_path).objects())

    assert "helm template" in refused.value.remedy


def test_a_missing_or_damaged_source_is_reported(tmp_path):
    (tmp_path / "a.tar.zst").write_bytes(b"no archive")

    with pytest.raises(BadUsage, match="damaged"):
        read_export(tmp_path / "a.tar.zst")
    with pytest.raises(BadUsage, match="cannot read"):
        read_export(tmp_path / "absent")


def test_a_file_that_cannot_be_read_is_reported(tmp_path):
    (tmp_path / "a.yaml").symlink_to("absent")

    with pytest.raises(BadUsage, match=r"a\.yaml: No such file"):
        list(read_export(tmp_path).objects())


def test_an_archive_that_ends_too_early_is_damaged(tmp_path):
    archive = tmp_path / "a.tar.zst"
    with ExportWriter(archive, private=False) as writer:
        writer.add("shop/configmaps/a.yaml", random.Random(1).randbytes(1_000_000))
        writer.finish({}, should_keep=lambda _: False)
    archive.write_bytes(archive.read_bytes()[:500_000])

    with pytest.raises(BadUsage, match="damaged"):
        list(read_export(archive).files())


@pytest.mark.parametrize("name", ["export", "export.tar.zst"])
def test_a_thread_that_continues_after_an_error_leaves_no_file_behind(tmp_path, name):
    with ExportWriter(tmp_path / name, private=True) as writer:
        writer.add("shop/secrets/a.yaml", b"a")

    writer.add("other/secrets/b.yaml", b"b")

    assert not list(tmp_path.rglob("b.yaml"))
    assert not list(tmp_path.glob(".export*"))


def test_a_single_file_is_reported_once(tmp_path):
    (tmp_path / "a.yaml").write_text("a: b")

    with pytest.raises(BadUsage) as refused:
        list(read_export(tmp_path / "a.yaml").objects())

    assert str(refused.value).startswith(f"{tmp_path}/a.yaml: ")

"""Exports at the destinations of backups, from the arguments of commands to the files, against an API server on
loopback."""

import json
import re
import stat
from types import SimpleNamespace

import pyrage
import pytest

from orchestrator.cli.main import main
from orchestrator.maintenance.backups.store import records as snapshots
from tests.fakes.resources import CONFIG_MAPS, NAMESPACES, SECRETS, WritableApi, item
from tests.fakes.server import said

GROUPS = {"v1": [CONFIG_MAPS, NAMESPACES, SECRETS]}
SECRET_LIST = "/api/v1/secrets"


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    """The cluster that commands use."""
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    for name in ("KUBERNETES_SERVICE_HOST", "HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    objects = {
        "/api/v1/namespaces": [item("kube-system"), item("shop")],
        "/api/v1/configmaps": [item("settings", "shop", data={"colour": "red"})],
        SECRET_LIST: [item("db", "shop", type="Opaque", data={"password": "c2VjcmV0"})],
    }
    with WritableApi(GROUPS, objects) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path)))
        yield api


@pytest.fixture
def run(cluster, capsys):
    """Runs a command about resources; gives exit code, stdout and stderr."""

    def command(*words):
        with pytest.raises(SystemExit) as ended:
            main(["resources", *map(str, words)])
        out, err = capsys.readouterr()
        return SimpleNamespace(code=ended.value.code, out=out, err=err)

    return command


@pytest.fixture
def store(tmp_path):
    return tmp_path / "backups"


@pytest.fixture
def key(tmp_path):
    """A key of age: the file with the identity, and the recipient."""
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "key").write_text(f"{identity}\n")
    (tmp_path / "key").chmod(0o600)
    return SimpleNamespace(file=tmp_path / "key", recipient=str(identity.to_public()))


def stored(run, store):
    """The exports at a destination, newest first."""
    return json.loads(run("list", "--from", store, "-o", "json").out)["exports"]


def stored_name(result):
    return result.out.splitlines()[0].split()[-1]


# ---- store ------------------------------------------------------------------------------------------------------


def test_an_export_without_a_directory_is_one_archive_with_a_record_at_each_destination(run, tmp_path):
    places = tmp_path / "a", tmp_path / "b"

    result = run("export", "--to", places[0], "--to", places[1])

    name = stored_name(result)
    assert result.code == 0, result.err
    for place in places:
        assert sorted(p.name for p in (place / "exports").iterdir()) == [f"{name}.json", f"{name}.tar.zst"]
        assert {stat.S_IMODE(p.stat().st_mode) for p in (place / "exports").iterdir()} == {0o600}
        assert f"  stored at  {place}\n" in result.out
    assert "1 Secret" in result.out


def test_without_destinations_the_directory_of_this_user_has_the_export(run):
    name = stored_name(run("export"))

    assert name in run("list").out
    assert run("diff", "last", "--live").code == 0


def test_an_export_for_recipients_is_encrypted_whole_with_its_secrets(run, store, key):
    result = run("export", "--to", store, "--recipient", key.recipient, "-o", "json")
    name = json.loads(result.out)["target"]

    archive = (store / "exports" / f"{name}.tar.zst.age").read_bytes()
    assert archive.startswith(b"age-encryption.org/v1")
    assert json.loads(result.out)["secrets"] == "encrypted"
    assert json.loads(result.out)["secretsLeftOut"] == 0
    assert run("diff", name, "--live", "--from", store, "-i", key.file).out == "no differences\n"
    refused = run("diff", name, "--live", "--from", store)
    assert refused.code == 2
    assert re.search(f"{name} .*\nhint: .*--identity", refused.err)


def test_secrets_can_be_omitted_from_an_encrypted_export(run, store, key):
    result = run("export", "--to", store, "--recipient", key.recipient, "--secrets", "omit", "-o", "json")

    assert json.loads(result.out)["secretsLeftOut"] == 1


def test_a_destination_that_fails_does_not_keep_others_from_the_export(run, store, tmp_path):
    (tmp_path / "file").write_text("")

    result = run("export", "--to", tmp_path / "file", "--to", store)

    assert result.code == 40
    assert [e["name"] for e in stored(run, store)] == [stored_name(result)]


def test_an_export_that_no_destination_accepts_is_not_reported_as_exported(run, tmp_path):
    (tmp_path / "file").write_text("")

    result = run("export", "--to", tmp_path / "file")

    assert result.code == 40
    assert result.out == "The export was not stored: every destination failed.\n"


def test_quiet_commands_print_only_problems(run, cluster, store):
    commands = ("diff", "last", "--live", "--from", store), ("export", "--to", store), ("list", "--from", store)
    name = stored_name(run("export", "--to", store))

    good = [run(*words, "-q") for words in commands]
    as_json = run(*commands[2], "-q", "-o", "json")
    (store / "exports" / f"{name}.tar.zst").write_text("cut")
    cluster.objects["/api/v1/configmaps"].clear()
    different = run(*commands[0], "-q")
    cluster.on("GET", SECRET_LIST, said(403, "no", reason="Forbidden"))
    partial, damaged = run(*commands[1], "-q"), run(*commands[2], "-q")

    assert [(result.code, result.out, result.err) for result in good] == [(0, "", "")] * 3
    assert len(json.loads(as_json.out)["exports"]) == 2
    assert (different.code, partial.code) == (3, 13)
    assert "shop/settings" in different.out
    assert "secrets" in partial.out
    assert f"{name}.tar.zst" in damaged.out


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (["prod", "--to", "/srv/backups"], "--to or prod"),
        (["prod", "--keep", "last=1"], "--keep or prod"),
        (["--to", "/srv/etcd.db"], "--to=/srv/etcd.db"),
        (["--to", "ftp://host/x"], "ftp://"),
        (["--to", ""], "destination"),
        (["--keep", "latest=3"], "'latest'"),
        (["--recipient", "me"], "me"),
        (["--secrets", "encrypted"], "--recipient"),
    ],
)
def test_wrong_options_are_refused_before_anything_is_read(run, cluster, words, why):
    result = run("export", *words)

    assert result.code == 2
    assert why in result.err
    assert not [r for r in cluster.requests if "configmaps" in r.path]


def test_the_destinations_of_the_environment_do_not_disturb_an_export_into_a_directory(
    run, store, tmp_path, monkeypatch
):
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_TO", str(store))
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_KEEP", "last=1")

    assert run("export", tmp_path / "prod").code == 0
    assert not store.exists()
    name = stored_name(run("export"))
    assert [e["name"] for e in stored(run, store)] == [name]


# ---- retention --------------------------------------------------------------------------------------------------


def test_old_exports_of_the_same_cluster_with_the_same_options_are_deleted(run, cluster, store):
    one = stored_name(run("export", "--to", store))
    part = stored_name(run("export", "--to", store, "--namespace", "shop"))
    cluster.objects["/api/v1/namespaces"][0]["metadata"]["uid"] = "another cluster"
    other = stored_name(run("export", "--to", store))
    cluster.objects["/api/v1/namespaces"][0]["metadata"]["uid"] = "uid-kube-system"

    result = run("export", "--to", store, "--keep", "last=1")

    assert f"  deleted    {one}\n" in result.out
    assert {e["name"] for e in stored(run, store)} == {part, other, stored_name(result)}
    assert len(list((store / "exports").iterdir())) == 6


def test_an_incomplete_export_is_stored_and_never_replaces_the_last_complete_one(run, cluster, store):
    complete = stored_name(run("export", "--to", store, "--keep", "last=1"))
    cluster.on("GET", SECRET_LIST, said(403, "no", reason="Forbidden"))

    for _ in range(2):
        partial = run("export", "--to", store, "--keep", "last=1")

    assert partial.code == 13
    assert {e["name"]: e["complete"] for e in stored(run, store)} == {stored_name(partial): False, complete: True}
    assert "INCOMPLETE" in run("list", "--from", store).out
    assert f"from {complete}" in run("restore", "last", "--from", store, "--dry-run", "--existing", "update").out


def test_the_record_of_an_upload_that_was_killed_is_deleted_later(run, store):
    killed = stored_name(run("export", "--to", store))
    (store / "exports" / f"{killed}.tar.zst").unlink()

    result = run("export", "--to", store, "--keep", "last=1")

    assert f"  deleted    {killed}\n" in result.out
    assert [e["name"] for e in stored(run, store)] == [stored_name(result)]


def test_an_export_that_cannot_be_deleted_does_not_stop_retention(run, store):
    names = [stored_name(run("export", "--to", store)) for _ in range(3)]
    stuck = min(store.glob("exports/*.tar.zst"))
    stuck.unlink()
    stuck.mkdir()

    result = run("export", "--to", store, "--keep", "last=1")

    assert result.code == 40
    assert stuck.name in result.err
    assert sum(f"  deleted    {name}\n" in result.out for name in names) == 2


def test_unidentifiable_cluster_cannot_store_exports(run, cluster, store):
    del cluster.objects["/api/v1/namespaces"][0]

    result = run("export", "--to", store)

    assert result.code == 20
    assert "kube-system" in result.err
    assert not store.exists()


@pytest.mark.slow
def test_snapshots_of_etcd_and_exports_do_not_see_each_other(run, store, capsys):
    name = stored_name(run("export", "--to", store))
    store.joinpath("e1-20261218T015918Z-r717.db").write_text("a snapshot without a record")

    with pytest.raises(SystemExit):
        main(["etcd", "list", "--from", str(store), "-o", "json"])
    found = json.loads(capsys.readouterr().out)
    with pytest.raises(SystemExit):
        main(["etcd", "prune", "--from", str(store), "--keep", "last=1"])
    run("export", "--to", store, "--keep", "last=1")

    assert (found["snapshots"], found["unreadable"], found["unrecorded"]) == ([], [], [])
    assert found["strays"] == [f"{store}/e1-20261218T015918Z-r717.db"]
    assert store.joinpath("e1-20261218T015918Z-r717.db").exists()
    assert name not in {e["name"] for e in stored(run, store)}


# ---- find -------------------------------------------------------------------------------------------------------


def test_the_last_export_is_restored_with_its_secrets(run, cluster, store, key):
    run("export", "--to", store, "--recipient", key.recipient)
    cluster.objects[SECRET_LIST].clear()

    result = run("restore", "last", "--from", store, "-i", key.file, "--yes")

    assert result.code == 0, result.err
    assert cluster.objects[SECRET_LIST][0]["data"] == {"password": "c2VjcmV0"}


def test_a_downloaded_archive_is_decrypted_too(run, store, key):
    run("export", "--to", store, "--recipient", key.recipient)
    [archive] = (store / "exports").glob("*.age")

    assert run("diff", archive, "--live", "-i", key.file).out == "no differences\n"
    assert "--identity" in run("diff", archive, "--live").err


def test_last_means_this_cluster_but_a_name_may_be_any(run, cluster, store):
    name = stored_name(run("export", "--to", store))
    cluster.objects["/api/v1/namespaces"][0]["metadata"]["uid"] = "another cluster"

    none = run("diff", "last", "--live", "--from", store)

    assert none.code == 2
    assert f"{store}\nhint: " in none.err
    assert run("diff", name, "--live", "--from", store).code == 0


def test_a_file_or_directory_is_preferred_to_an_export_of_that_name(run, store, tmp_path, monkeypatch):
    run("export", "--to", store)
    monkeypatch.chdir(tmp_path)
    run("export", "last", "--namespace", "shop")

    assert "Namespace kube-system" not in run("diff", "last", "last", "--from", store).out
    assert "nothing to restore" not in run("restore", "last", "--from", store, "--dry-run").err


def test_a_name_that_matches_no_export_or_several_is_refused(run, store):
    names = sorted(stored_name(run("export", "--to", store)) for _ in range(2))

    wrong, several = (run("diff", name, "--live", "--from", store) for name in ("prdo", names[0][:3]))

    assert (wrong.code, several.code) == (2, 2)
    assert re.search(f"prdo .* {store}", wrong.err)
    assert f"'{names[0][:3]}'" in several.err
    assert names[0] in several.err


def test_a_damaged_archive_is_listed_as_such_and_is_not_the_last(run, store):
    older, newer = (stored_name(run("export", "--to", store)) for _ in range(2))
    (store / "exports" / f"{newer}.tar.zst").write_text("cut")

    listed = run("list", "--from", store)

    assert f"{newer}.tar.zst is missing" in listed.out
    assert "DAMAGED" in listed.out
    assert run("diff", "last", "--live", "--from", store).code == 0
    assert run("diff", newer, "--live", "--from", store).code == 40
    (store / "exports" / f"{older}.tar.zst").write_bytes(b"x" * (store / "exports" / f"{older}.tar.zst").stat().st_size)
    assert "SHA-256" in run("diff", older, "--live", "--from", store).err


def test_a_damaged_copy_is_replaced_by_that_of_another_destination(run, tmp_path):
    first, second = tmp_path / "a", tmp_path / "b"
    archive = first / "exports" / f"{stored_name(run('export', '--to', first, '--to', second))}.tar.zst"
    archive.write_bytes(b"x" * archive.stat().st_size)

    result = run("diff", "last", "--live", "--from", first, "--from", second)

    assert (result.code, str(first) in result.err) == (0, True)


def test_a_record_that_is_wrong_or_from_a_later_version_is_reported(run, store):
    name = stored_name(run("export", "--to", store))
    record = json.loads((store / "exports" / f"{name}.json").read_text())
    for file, changed in (
        ("other", {}),
        ("later", {"shape": snapshots.FORMAT_VERSION + 1, "tool": "9"}),
        ("none", {"at": "x"}),
    ):
        (store / "exports" / f"{file}.json").write_text(json.dumps(record | changed))

    result = run("list", "--from", store)

    out = " ".join(result.out.split())
    assert result.code == 40
    assert "other.json refers to" in out
    assert re.search(r"later\.json .*\(9\)", " ".join(out.split()))
    assert "none.json is not a valid record" in out


def test_last_warns_if_a_newer_export_may_be_unreadable(run, store):
    run("export", "--to", store)
    newest = stored_name(run("export", "--to", store))
    (store / "exports" / f"{newest}.json").write_text("{")

    result = run("diff", "last", "--live", "--from", store)

    assert result.code == 0
    assert "may not be the newest" in result.err

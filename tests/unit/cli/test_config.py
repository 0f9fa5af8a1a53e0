"""The settings file: what it says, what wins over it, and what is refused with its line."""

import json
import re

import pytest

from lab.installation import CHECKOUT
from orchestrator.cli import settings_file
from orchestrator.cli.main import main
from orchestrator.errors import BadUsage
from orchestrator.formats.yaml_file import MAX_BYTES

WHOLE = """\
# how production is backed up
ssh: true
owner: platform
backup:
  to: [s3://backups/prod, "sftp://store/srv/etcd", "cp-1:/var/backups", /srv/etcd]
  recipients:
    - age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p
    - "@/etc/backup/recipients"
  keep: daily=7,weekly=4
  compress: false
  recovery-set: false
  metrics-file: /var/lib/node_exporter/etcd.prom
"""


@pytest.fixture
def file(tmp_path):
    """Writes a settings file."""

    def written(text, mode=0o600):
        path = tmp_path / "prod.yaml"
        path.write_text(text)
        path.chmod(mode)
        return path

    return written


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    """The command, where nothing is known of any cluster."""
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "nowhere"))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    def called(*words):
        with pytest.raises(SystemExit) as end:
            main([str(w) for w in words])
        said = capsys.readouterr()
        return end.value.code, said.out, said.err

    return called


def refused(path):
    with pytest.raises(BadUsage) as caught:
        settings_file.read_settings(path)
    return str(caught.value).removeprefix(str(path))


def test_each_key_maps_to_the_variable_of_its_flag(file):
    assert settings_file.read_settings(file(WHOLE)) == {
        "ORCHESTRATOR_SSH": True,
        "ORCHESTRATOR_OWNER": "platform",
        "ORCHESTRATOR_BACKUP_TO": ["s3://backups/prod", "sftp://store/srv/etcd", "cp-1:/var/backups", "/srv/etcd"],
        "ORCHESTRATOR_BACKUP_RECIPIENTS": [
            "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p",
            "@/etc/backup/recipients",
        ],
        "ORCHESTRATOR_BACKUP_KEEP": "daily=7,weekly=4",
        "ORCHESTRATOR_BACKUP_COMPRESS": False,
        "ORCHESTRATOR_BACKUP_RECOVERY_SET": False,
        "ORCHESTRATOR_METRICS_FILE": "/var/lib/node_exporter/etcd.prom",
    }


@pytest.mark.parametrize("text", ["", "# nothing yet\n", "{}\n", "backup: {}\n"])
def test_omitted_settings_are_left_to_the_flags(file, text):
    assert settings_file.read_settings(file(text)) == {}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("ssh: true\nbackup:\n  to: [/x]\n  kepe: last=3\n", ":4: `kepe`"),
        ("sssh: true\n", ":1: `sssh`"),
        ("backup:\n  to:\n  - /x\n  - 5\n", ":4: backup.to.1: Expected `str`, got `int`"),
        ("owner: x\nssh: maybe\n", ":2: ssh: Expected `bool`, got `str`"),
        ("backup:\n  to: /srv\n", ":2: backup.to: Expected `array`, got `str`"),
        ("backup:\n  recovery_set: false\n", ":2: `recovery_set`"),
        ("ssh: true\nowner: x\nssh: false\n", ":3: `ssh`"),
        ("backup:\n  keep: last=1\n  keep: last=9\n", ":3: `keep`"),
        ("backup:\n  to:\n  - /x\n  - backups/prod\n", ":4: `backups/prod`"),
        ("backup:\n  to: [/x, ~/y]\n", ":2: `~/y`"),
        ("backup:\n  recipients:\n  - '@keys'\n", ":3: `@keys`"),
        ("owner: x\nbackup:\n  metrics-file: etcd.prom\n", ":3: `etcd.prom`"),
        ("- ssh\n", ":1: Expected `object`, got `array`"),
        ("ssh: true\n  owner: x\n", ":2: mapping values are not allowed here"),
        ("a: &a [*a]\n", ":1: `a`"),
        ("ssh: !!python/object:os.system x\n", ":1: YAML reads a leading `!` as a tag"),
        ("ssh: true\n---\nssh: false\n", ":2: but found another document"),
        ("ssh: \x00\n", ":1: unacceptable character"),
        ("[" * 1000, ":1: "),
        ("? [a, b]\n: c\n", ":1: "),
    ],
)  # fmt: skip
def test_invalid_setting_is_refused_with_its_line(file, text, said):
    assert refused(file(text)).startswith(said)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_file_saved_on_another_system_is_read_the_same(file, encoding, end):
    path = file("")
    path.write_bytes(WHOLE.replace("\n", end).encode(encoding))

    assert settings_file.read_settings(path) == settings_file.read_settings(file(WHOLE))


@pytest.mark.parametrize(
    ("text", "line", "cause"),
    [
        ("owner: x\nbackup:\n\tkeep: last=1\n", 3, "tab"),
        ("```yaml\nssh: true\n```\n", 1, "```"),
        ("ssh: true\nowner:\n", 2, "owner: Expected `str`, got `null`: it has no value"),
        ("ssh: ja\n", 1, "write true or false"),
        ("backup:\n  to: /srv/a\n", 2, "write a list, such as [VALUE]"),
        ("SSH: true\n", 1, "`SSH` is not a setting: did you mean `ssh`?"),
        ("backup:\n  metrics_file: /x\n", 2, "did you mean `metrics-file`?"),
    ],
)
def test_editing_mistakes_are_reported_with_their_line(file, text, line, cause):
    reported = refused(file(text))

    assert reported.startswith(f":{line}: ")
    assert cause in reported


def test_spaces_pasted_from_a_web_page_count_as_spaces(file):
    assert settings_file.read_settings(
        file("ssh:\u00a0true\nowner\u00a0: x\u00a0\n\u200b")
    ) == settings_file.read_settings(file("ssh: true\nowner: x\n"))


def test_a_tab_after_the_dash_of_a_list_is_a_space(file):
    assert settings_file.read_settings(file("backup:\n  to:\n  -\t/srv\n")) == {"ORCHESTRATOR_BACKUP_TO": ["/srv"]}


def test_a_check_continues_after_a_duplicate_key(file):
    mistakes = settings_file.list_mistakes(file("ssh: true\nssh: true\nowner: 2026-13-45\n"))

    assert [mistake.partition(":")[0] for mistake in mistakes] == ["line 1", "line 2"]


def test_file_in_a_legacy_code_page_is_refused_with_the_line(file):
    path = file("")
    path.write_bytes("ssh: true\nowner: Zoë\n".encode("cp1252"))

    assert re.match(r":2: .*UTF-8", refused(path))


def test_invalid_policy_is_refused_with_its_line(file):
    reported = refused(file("backup:\n  to: [/x]\n  keep: dayly=7\n"))

    assert reported.startswith(":3: ")
    assert "dayly" in reported


@pytest.mark.parametrize("rule", ["web=never", "shop/web", "shop/web=maybe", "/web=auto", "shop/a/b=auto"])
def test_rule_without_a_deployment_name_is_refused_with_its_line(file, rule):
    reported = refused(file(f"move-first-of:\n  - shop/db=never\n  - {rule}\n"))

    assert re.match(rf':3: .*"{rule}"', reported)


def test_invalid_wait_for_jobs_duration_is_refused_with_its_line(file):
    assert re.match(":2: .*long", refused(file("ssh: true\nwait-for-jobs: long\n")))


def test_invalid_group_selector_is_refused_with_its_line(file):
    assert re.match(":3: .*a b", refused(file("evict-last:\n  - app=db\n  - a b\n")))


def test_world_writable_file_is_refused(file):
    assert "writ" in refused(file("ssh: true\n", 0o666))
    assert settings_file.read_settings(file("ssh: true\n", 0o664)) == {"ORCHESTRATOR_SSH": True}


def test_missing_oversized_or_binary_file_is_refused(file, tmp_path):
    assert "read" in refused(tmp_path / "missing.yaml")
    assert "read" in refused(tmp_path)
    assert "larger than" in refused(file("#" * (MAX_BYTES + 1)))
    binary = file("")
    binary.write_bytes(b"\xff\xfe\x00")
    assert "UTF-16" in refused(binary)


def test_checked_in_schema_matches_the_code():
    assert json.loads((CHECKOUT / "orchestrator" / "settings.schema.json").read_text()) == settings_file.schema()


def test_the_page_lists_each_key_and_no_other():
    page = (CHECKOUT / "docs" / "reference" / "settings.md").read_text()
    named = set(re.findall(r"^\| `([a-z.-]+)`", page, re.MULTILINE))
    found = settings_file.schema()["$defs"]
    keys = {k for k in found["SettingsFile"]["properties"] if k not in ("backup", "services")}

    assert named == keys | {f"{part.lower()}.{k}" for part in ("Backup", "Services") for k in found[part]["properties"]}


def test_documented_example_is_valid(file):
    page = (CHECKOUT / "docs" / "reference" / "settings.md").read_text()
    example = re.search(r"```yaml\n(.*?)```", page, re.DOTALL)

    assert len(settings_file.read_settings(file(example[1]))) >= 5


# ---- on the command line --------------------------------------------------------------------------------------


def place(tmp_path, name):
    """A destination that can be recognized by its name in the output of `prune`."""
    made = tmp_path / name
    made.mkdir()
    return made


def test_a_flag_wins_over_a_variable_and_a_variable_over_the_file(run, file, tmp_path, monkeypatch):
    one, two, three = (place(tmp_path, n) for n in ("one", "two", "three"))
    settings = file(f"backup:\n  to: [{one}]\n  keep: last=3\n")

    assert str(one) in run("etcd", "prune", "--inventory", settings)[1]
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_TO", str(two))
    said = run("etcd", "prune", "--inventory", settings)[1]
    assert str(two) in said
    assert str(one) not in said
    said = run("etcd", "prune", "--inventory", settings, "--from", three)[1]
    assert str(three) in said
    assert str(two) not in said


def test_required_flag_can_be_set_in_the_file(run, file):
    assert run("etcd", "prune", "--inventory", file("ssh: true\n"))[0] == 2
    code, out, _ = run("etcd", "prune", "--inventory", file("backup:\n  keep: last=3\n"))

    assert code == 0
    assert out


def test_users_file_is_read_unless_the_variable_selects_another(run, file, tmp_path, monkeypatch):
    own, other = place(tmp_path, "own"), place(tmp_path, "other")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    home = place(tmp_path, "config") / "orchestrator"
    home.mkdir()
    (home / "orchestrator.yaml").write_text(f"backup: {{to: [{own}], keep: last=3}}\n")

    assert str(own) in run("etcd", "prune")[1]
    monkeypatch.setenv("ORCHESTRATOR_INVENTORY", str(file(f"backup: {{to: [{other}], keep: last=3}}\n")))
    assert str(other) in run("etcd", "prune")[1]


@pytest.mark.parametrize("name", ["--config", "--inventory"])
def test_new_option_name_wins_over_the_old_one(run, file, tmp_path, monkeypatch, name):
    one, two = place(tmp_path, "one"), place(tmp_path, "two")
    other = tmp_path / "other.yaml"
    other.write_text(f"backup: {{to: [{two}], keep: last=3}}\n")
    monkeypatch.setenv("ORCHESTRATOR_INVENTORY", str(other))

    assert str(one) in run("etcd", "prune", name, file(f"backup: {{to: [{one}], keep: last=3}}\n"))[1]
    monkeypatch.setenv("ORCHESTRATOR_CONFIG", str(tmp_path / "prod.yaml"))
    assert str(one) in run("etcd", "prune")[1]


def test_invalid_file_fails_the_command_before_any_request(run, file):
    code, out, err = run("status", "--inventory", file("backup: {tp: [/x]}\n"))

    assert code == 2
    assert out == ""
    assert "prod.yaml:1: `tp`" in err
    assert "hint: orchestrator help settings" in err


def test_explicitly_given_file_must_exist(run, tmp_path):
    code, _, err = run("status", "--inventory", tmp_path / "no.yaml")

    assert code == 2
    assert "no.yaml" in err


def test_config_commands_accept_the_flag_of_the_other_commands(run, file, tmp_path):
    path = tmp_path / "new.yaml"

    codes = [run("config", word, "--config", path)[0] for word in ("show", "check", "init", "show", "check")]

    assert codes == [2, 2, 0, 0, 0]
    assert run("config", "check", file("ssh: true"), "--config", path)[0] == 2

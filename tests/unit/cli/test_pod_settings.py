"""Which settings of this machine a pod gets."""

import pytest
import yaml
from pyrage import x25519

from orchestrator.cli import settings_file
from orchestrator.cli.pod_settings import LocalSettings
from orchestrator.maintenance.automation.in_cluster.pod import PodSettings


@pytest.fixture(autouse=True)
def default(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    (tmp_path / "orchestrator").mkdir()
    return tmp_path / "orchestrator/orchestrator.yaml"


@pytest.mark.parametrize("text", [None, "", "# on-end: notify\n", "owner: me\n"])
def test_settings_about_this_machine_are_not_passed(default, monkeypatch, text):
    if text is not None:
        default.write_text(text)
    for name in ("ORCHESTRATOR_OWNER", "ORCHESTRATOR_METRICS_FILE", "ORCHESTRATOR_IGNORE_STATES", "AWS_REGION"):
        monkeypatch.setenv(name, "x")

    assert LocalSettings.read(None).for_secret() == PodSettings()


def test_default_file_keeps_its_meaning_without_the_metrics_file(default):
    default.write_text(
        'eviction-requests: "off"\nhealth-timeout: 0\nforce-drain: yes\non-end: |\n  echo "für $A"\n  true\n'
        "backup:\n  metrics-file: /var/lib/etcd.prom\n"
    )
    expected = settings_file.read_settings(default)
    del expected["ORCHESTRATOR_METRICS_FILE"]

    default.write_text(LocalSettings.read(None).for_secret().files["settings"])

    assert settings_file.read_settings(default) == expected


def test_hooks_and_passwords_only_go_into_a_secret(default, monkeypatch):
    default.write_text("# hunter2\non-end: notify hunter2\ngrace-period: 5\n")
    monkeypatch.setenv("ORCHESTRATOR_AFTER_NODE", "notify hunter2")
    monkeypatch.setenv("ORCHESTRATOR_BACKUP_TO", "sftp://me:hunter2@store/etcd")
    monkeypatch.setenv("ORCHESTRATOR_MOVE_FIRST", "never")

    local = LocalSettings.read(None)

    assert local.for_config_map() == PodSettings(
        {"settings": "grace-period: 5\n"}, {"ORCHESTRATOR_MOVE_FIRST": "never"}
    )
    assert local.omitted_variables == ["ORCHESTRATOR_AFTER_NODE", "ORCHESTRATOR_BACKUP_TO", "ORCHESTRATOR_ON_END"]
    assert str(local.for_secret()).count("hunter2") == 3
    assert "hunter2" not in str([*local.warnings(), *local.sources])


def test_named_file_replaces_the_default_one_and_is_passed_unchanged(default, tmp_path):
    default.write_text("grace-period: 5\n")
    named = tmp_path / "prod.yaml"
    named.write_text("on-end: notify  # the team\nbackup: {recipients: ['@/only/in/the/pod']}\n")

    local = LocalSettings.read(named)

    assert local.for_config_map() == PodSettings({"settings": named.read_text()})
    assert not local.omitted_variables


def test_file_of_recipients_is_copied(default, tmp_path):
    first, second = (str(x25519.Identity.generate().to_public()) for _ in range(2))
    (tmp_path / "team").write_text(second)
    default.write_text(yaml.safe_dump({"backup": {"recipients": [first, f"@{tmp_path}/team"]}}))

    settings = LocalSettings.read(None).for_secret()

    assert settings.files["recipients"].split() == [first, second]
    assert settings.variables == {"ORCHESTRATOR_BACKUP_RECIPIENTS": "@/etc/orchestrator/recipients"}


def test_local_directories_and_commands_get_a_warning(default):
    default.write_text(
        "backup: {to: [/srv/etcd, /var/backups/etcd, 's3://backups']}\nbefore-node: ./silence\n"
        "health-checks: [{name: db, command: ./db}, {name: ns, objects: namespace/default, for: create}]\n"
    )

    directory, commands = LocalSettings.read(None).warnings()

    assert "/srv/etcd" in directory
    assert commands.startswith("before-node, health check db:")

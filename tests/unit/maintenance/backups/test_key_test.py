"""Trying encryption keys on a temporary API server."""

from orchestrator.maintenance.backups.decryption import key_test
from orchestrator.maintenance.backups.decryption.facts import group_stored
from tests.fakes.services import section


def test_samples_with_the_same_name_are_all_read(monkeypatch):
    stored = group_stored(
        [
            (b"/registry/secrets/a/db", b"k8s:enc:aescbc:v1:k1:data"),
            (b"/registry/secrets/b/db", b"k8s:enc:aescbc:v1:k2:data"),
        ]
    )
    requested = []

    def server(*_, input_lines, **__):
        requested.extend(input_lines)
        return section("end")

    monkeypatch.setattr(key_test, "run_on_temporary_server", server)

    assert key_test.try_keys(None, None, None, stored, "/etc/keys.yaml") == key_test.KeyTestResult()
    assert requested == ["secrets db a", "secrets db b"]

"""Trying encryption keys on a temporary API server."""

from orchestrator.maintenance.backups.decryption import key_test
from orchestrator.maintenance.backups.decryption.facts import group_stored


def test_samples_with_the_same_name_are_all_read():
    stored = group_stored(
        [
            (b"/registry/secrets/a/db", b"k8s:enc:aescbc:v1:k1:data"),
            (b"/registry/secrets/b/db", b"k8s:enc:aescbc:v1:k2:data"),
        ]
    )

    batches = key_test.sample_batches(stored)

    assert [objects.sample.namespace for batch in batches for objects in batch.values()] == ["a", "b"]

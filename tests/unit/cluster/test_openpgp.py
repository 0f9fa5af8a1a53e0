"""Keyrings of package repositories."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pysequoia import Tsk

from orchestrator.cluster.facts.openpgp import is_armored, keyring, parse_keys
from orchestrator.cluster.facts.packages import parse_available
from tests.fakes.openpgp import CREATED, Signer, packet, section

OURS, OTHER = Signer("Kubernetes"), Signer("Another")
ENDS = 1_800_000_000


def only(content):
    [key] = parse_keys(content)
    return key


def test_keyring_yields_keys_and_expiries_in_each_format():
    binary = OURS.key(ENDS) + OTHER.key()
    text = keyring(parse_keys(binary), armored=True)
    blocks = b"".join(keyring([key], armored=True) for key in parse_keys(binary))
    with_header = text.replace(b"-----\n\n", b"-----\nVersion: GnuPG v1.4.5 (GNU/Linux)\n\n")
    in_a_stanza = b"Signed-By:\n " + text.replace(b"\n\n", b"\n.\n").replace(b"\n", b"\n ")

    assert (is_armored(text), is_armored(binary)) == (True, False)
    for content in (binary, text, blocks, with_header, text.replace(b"\n", b"\r\n"), in_a_stanza):
        keys = parse_keys(content)
        assert [(key.fingerprint, key.expires) for key in keys] == [
            (OURS.fingerprint, ENDS),
            (OTHER.fingerprint, math.inf),
        ]
        assert parse_keys(keyring(keys, armored=False)) == parse_keys(binary)


@pytest.mark.parametrize("content", [b"", b"<html>403</html>", packet(13, b"no key")])
def test_anything_else_has_no_keys(content):
    assert parse_keys(content) == ()


def test_secret_key_is_never_passed_on():
    secret = Tsk.generate("published by mistake")

    assert only(bytes(secret)).packets == bytes(secret.extract_certificate())


def test_key_without_a_self_signature_is_not_valid():
    bare = only(packet(6, OURS.body))

    assert (bare.expires, bare.is_valid) == (math.inf, False)


def test_forged_expiry_is_not_valid():
    lifetime_s = ENDS - CREATED
    forged = only(OURS.key(ENDS).replace(lifetime_s.to_bytes(4), (lifetime_s + 1000).to_bytes(4)))

    assert (forged.fingerprint, forged.is_valid) == (OURS.fingerprint, False)
    assert not forged.extends(only(OURS.key(ENDS)))


def test_revocation_survives_a_merge_with_a_later_copy():
    revoked, later = only(OURS.key(ENDS - 1, revoked=True)), only(OURS.key(ENDS, signed=CREATED + 9))

    assert (revoked.is_valid, later.is_valid, later.merged(revoked).is_valid) == (False, True, False)


@pytest.mark.parametrize(
    ("copy", "extended"),
    [
        (OURS.key(ENDS - 1, signed=CREATED + 1), True),
        (OURS.key(ENDS), False),
        (OURS.key(ENDS - 1, revoked=True), False),
        (OURS.key(ENDS - 1, signed=CREATED + 99), False),
    ],
)
def test_later_expiry_does_not_override_a_newer_signature(copy, extended):
    assert only(OURS.key(ENDS, signed=CREATED + 9)).extends(only(copy)) == extended


@given(st.integers(0, len(OURS.key(ENDS)) - 1), st.integers(1, 255))
def test_damaged_key_never_raises_or_extends_the_expiry(at, change):
    content = bytearray(OURS.key(ENDS))
    content[at] ^= change

    assert {(key.fingerprint, key.expires) for key in parse_keys(bytes(content)) if key.is_valid} <= {
        (OURS.fingerprint, ENDS)
    }


@pytest.mark.parametrize(
    ("path", "published", "ends"),
    [
        ("/k.gpg", OURS.key(), ENDS),
        ("/k.gpg", b"", ENDS + 5),
        ("/etc/apt/trusted.gpg", OURS.key(), ENDS),
        ("/etc/apt/trusted.gpg", b"", None),
    ],
)
def test_expiry_is_that_of_the_published_key(path, published, ends):
    keys = section(f"key {path}", OURS.key(ENDS) + OTHER.key(ENDS + 5)) + section("published", published)

    assert parse_available(f"@@update 0\n@@madison\n{keys}").key_expiry_by_file.get(path) == ends

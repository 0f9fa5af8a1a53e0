"""Keyrings of package repositories."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestrator.cluster.facts.openpgp import keyring, parse_keys
from orchestrator.cluster.facts.packages import parse_available
from orchestrator.commands.upgrade.signing_key.signatures import has_signed, is_genuine
from tests.fakes.openpgp import Signer, packet, section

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

    for content in (binary, text, blocks, with_header, text.replace(b"\n", b"\r\n"), in_a_stanza):
        keys = parse_keys(content)
        assert [(key.fingerprint, key.expires) for key in keys] == [
            (OURS.fingerprint, ENDS),
            (OTHER.fingerprint, math.inf),
        ]
        assert keyring(keys, armored=False) == binary


@pytest.mark.parametrize("heading", [b"\xb4\xc8", b"\xb5\x00\xc8", b"\xcd\xc0\x08"])
def test_a_packet_has_its_length_in_any_form(heading):
    content = OURS.key(ENDS) + heading + b"x" * 200

    assert only(content).packets == content


def test_subkeys_stay_and_the_notes_of_another_gpg_do_not():
    subkey = packet(14, OTHER.body) + packet(2, b"\x04 its binding")

    assert only(OURS.key(ENDS) + packet(12, b"\x00\x03") + subkey).packets == OURS.key(ENDS) + subkey


@pytest.mark.parametrize(
    "content", [b"", b"<html>403</html>", OURS.key()[:-1], packet(13, b"no key"), OURS.key() + packet(5, b"secret")]
)
def test_anything_else_has_no_keys(content):
    assert parse_keys(content) == ()


def test_a_key_without_its_own_signature_is_not_genuine():
    bare = only(packet(6, OURS.body))

    assert (bare.expires, is_genuine(bare)) == (math.inf, False)


def test_unsigned_expiry_is_not_genuine():
    lifetime = only(OURS.key(ENDS)).newest.lifetime_s
    forged = only(OURS.key(ENDS).replace(lifetime.to_bytes(4), (lifetime + 1000).to_bytes(4)))

    assert (forged.fingerprint, forged.expires) == (OURS.fingerprint, ENDS + 1000)
    assert (is_genuine(only(OURS.key(ENDS))), is_genuine(forged)) == (True, False)


def test_a_revoked_key_is_not_genuine_and_vouches_for_nothing():
    revoked, successor = only(OURS.key(revoked=True)), only(OTHER.key(signed_by=[OURS]))

    assert (is_genuine(revoked), has_signed(revoked, successor)) == (False, False)
    assert (has_signed(only(OURS.key(ENDS)), successor), has_signed(only(OURS.key()), only(OTHER.key()))) == (
        True,
        False,
    )


@pytest.mark.parametrize(
    ("copy", "extended"),
    [
        (OURS.key(ENDS - 1), True),
        (OURS.key(ENDS), False),
        (OURS.key(ENDS - 1, revoked=True), False),
        (OURS.key(ENDS - 1, signed=ENDS - 100), False),
    ],
)
def test_later_expiry_does_not_override_a_newer_signature(copy, extended):
    assert only(OURS.key(ENDS)).extends(only(copy)) == extended


@given(st.integers(0, len(OURS.key(ENDS)) - 1), st.integers(1, 255))
def test_damaged_key_never_raises_or_extends_the_expiry(at, change):
    content = bytearray(OURS.key(ENDS))
    content[at] ^= change

    assert {(key.fingerprint, key.expires) for key in parse_keys(bytes(content)) if is_genuine(key)} <= {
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

    assert parse_available(f"@@update 0\n@@madison\n{keys}").keys.get(path) == ends

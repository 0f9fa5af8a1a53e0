"""Compression and encryption of snapshots, including damaged files, oversized files and wrong keys."""

import errno
import hashlib
import os
import subprocess
import tempfile
from compression import zstd

import pyrage
import pytest
from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st
from pyrage import x25519

from orchestrator.errors import BadUsage, SnapshotInvalid, StoreError
from orchestrator.maintenance.backups.store import encryption as module
from orchestrator.maintenance.backups.store.encryption import pack, unpack
from orchestrator.maintenance.backups.store.keys import is_mounted_secret, resolve_recipients
from orchestrator.maintenance.backups.store.records import Part
from tests.fakes.disk import small_disk
from tests.fakes.matrix import examples

#: More than one piece, and neither all zeros nor all random.
PLAIN = b"".join(hashlib.sha512(str(n).encode()).digest() + bytes(200) for n in range(8000))
LEVELS = [None, 3]


class Key:
    """An age identity in a file, and its public key."""

    def __init__(self, directory, name="identity"):
        secret = x25519.Identity.generate()
        self.public = str(secret.to_public())
        self.path = directory / name
        self.path.write_text(f"# created: today\n# public key: {self.public}\n\n{secret}\n")
        self.path.chmod(0o600)


@pytest.fixture
def key(tmp_path):
    return Key(tmp_path)


@pytest.fixture
def plain(tmp_path):
    path = tmp_path / "plain"
    path.write_bytes(PLAIN)
    return path


@pytest.fixture
def sealed(plain, key):
    """A file that is compressed and encrypted."""
    path = plain.with_name("sealed")
    pack(plain, path, level=3, recipients=[key.public])
    return path


def ssh_key(directory, kind, *, phrase=""):
    path = directory / f"ssh-{kind}"
    subprocess.run(["ssh-keygen", "-q", "-t", kind, "-N", phrase, "-C", "a@b", "-f", path], check=True)
    return path, path.with_name(f"{path.name}.pub").read_text()


def opened(source, target, *keys, compressed=True, **how):
    return unpack(source, target, compressed=compressed, identities=[key.path for key in keys], **how)


def part(name, content):
    return Part(file=name, size_bytes=len(content), sha256=hashlib.sha256(content).hexdigest())


# ---- round trips ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("encrypted", [False, True])
def test_compression_and_encryption_round_trip(plain, key, tmp_path, level, encrypted):
    keys = [key] if encrypted else []

    sealed = pack(plain, tmp_path / "s", level=level, recipients=[k.public for k in keys])
    back = opened(tmp_path / "s", tmp_path / "back", *keys, compressed=level is not None)

    content = (tmp_path / "s").read_bytes()
    assert sealed == part("s", content)
    assert back == part("back", PLAIN)
    assert (tmp_path / "back").read_bytes() == PLAIN


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow], max_examples=examples(30))
@given(content=st.binary(max_size=3000), level=st.sampled_from([None, 1, 19]), encrypted=st.booleans())
def test_any_content_round_trips(tmp_path_factory, content, level, encrypted):
    assume(not content.startswith(module.AGE_HEADERS))  # it would be mistaken for an encrypted file
    directory = tmp_path_factory.mktemp("any")
    key = Key(directory)
    (directory / "plain").write_bytes(content)

    pack(directory / "plain", directory / "s", level=level, recipients=[key.public] if encrypted else [])
    opened(directory / "s", directory / "back", key, compressed=level is not None)

    assert (directory / "back").read_bytes() == content


@pytest.mark.parametrize("length", [1 << 20, (1 << 20) + 1, 2 << 20])
@pytest.mark.parametrize("level", LEVELS)
def test_file_ending_on_a_chunk_boundary_round_trips(tmp_path, key, length, level):
    (tmp_path / "plain").write_bytes(bytes(length))

    pack(tmp_path / "plain", tmp_path / "s", level=level, recipients=[key.public])
    back = opened(tmp_path / "s", tmp_path / "back", key, compressed=level is not None)

    assert back == part("back", bytes(length))


def test_both_files_are_readable_by_nobody_else(sealed, key, tmp_path):
    opened(sealed, tmp_path / "back", key)

    assert [p.stat().st_mode & 0o777 for p in (sealed, tmp_path / "back")] == [0o600, 0o600]


def test_each_recipient_can_decrypt(plain, tmp_path):
    first, second = Key(tmp_path, "first"), Key(tmp_path, "second")

    pack(plain, tmp_path / "s", level=3, recipients=[first.public, second.public])

    for key in (first, second):
        opened(tmp_path / "s", tmp_path / f"by-{key.path.name}", key)
    assert (tmp_path / "by-first").read_bytes() == (tmp_path / "by-second").read_bytes() == PLAIN


def test_identities_of_several_files_are_tried(sealed, key, tmp_path):
    other = Key(tmp_path, "other")

    assert opened(sealed, tmp_path / "back", other, key).size_bytes == len(PLAIN)


@pytest.mark.parametrize("kind", ["ed25519", "rsa"])
def test_ssh_key_works(plain, tmp_path, kind):
    private, public = ssh_key(tmp_path, kind)

    pack(plain, tmp_path / "s", level=3, recipients=resolve_recipients([public]))
    unpack(tmp_path / "s", tmp_path / "back", compressed=True, identities=[private])

    assert (tmp_path / "back").read_bytes() == PLAIN


def test_openssl_rsa_key_works(plain, tmp_path):
    private, public = ssh_key(tmp_path, "rsa")
    subprocess.run(["ssh-keygen", "-q", "-p", "-N", "", "-m", "PKCS8", "-f", private], check=True)
    assert private.read_text().startswith("-----BEGIN PRIVATE KEY-----")

    pack(plain, tmp_path / "s", level=3, recipients=resolve_recipients([public]))
    unpack(tmp_path / "s", tmp_path / "back", compressed=True, identities=[private])

    assert (tmp_path / "back").read_bytes() == PLAIN


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("end", ["\r\n", "\n"])
def test_keys_are_read_as_other_systems_save_them(sealed, key, tmp_path, encoding, end):
    key.path.write_bytes(key.path.read_text().replace("\n", end).encode(encoding))
    (tmp_path / "list").write_bytes(f"\t# who may open backups{end}{end} {key.public}\t{end}".encode(encoding))

    assert resolve_recipients([f"@{tmp_path}/list"]) == (key.public,)
    assert opened(sealed, tmp_path / "back", key).size_bytes == len(PLAIN)


def test_a_key_in_capital_letters_is_the_same_key(key):
    assert resolve_recipients([key.public.upper()]) == (key.public,)


def test_unencrypted_file_needs_no_identity(plain, tmp_path):
    pack(plain, tmp_path / "s", level=3, recipients=[])

    back = unpack(tmp_path / "s", tmp_path / "back", compressed=True, identities=[tmp_path / "no-such-file"])

    assert back.size_bytes == len(PLAIN)


def test_armored_age_file_is_read(plain, key, tmp_path):
    recipient = x25519.Recipient.from_str(key.public)
    (tmp_path / "s").write_bytes(pyrage.encrypt(PLAIN, [recipient], armored=True))

    opened(tmp_path / "s", tmp_path / "back", key, compressed=False)

    assert (tmp_path / "back").read_bytes() == PLAIN


# ---- damage -----------------------------------------------------------------------------------------------------


def invalid(match, source, target, *keys, **how):
    """`source` is refused for that reason, and `target` is not there."""
    with pytest.raises(SnapshotInvalid, match=match) as caught:
        opened(source, target, *keys, **how)
    assert caught.value.remedy
    assert not target.exists()
    return caught.value


@pytest.mark.parametrize("cut", [1, 100, 1 << 16, 200_000])
def test_encrypted_data_that_is_truncated_is_refused(sealed, key, tmp_path, cut):
    sealed.write_bytes(sealed.read_bytes()[:-cut])

    invalid("damaged or truncated", sealed, tmp_path / "back", key)


def test_encrypted_data_that_ends_at_the_edge_of_a_chunk_is_refused(plain, key, tmp_path):
    pack(plain, tmp_path / "s", level=None, recipients=[key.public])
    chunk = (1 << 16) + 16
    content = (tmp_path / "s").read_bytes()
    head = len(content) - (len(PLAIN) // (1 << 16)) * chunk - (len(PLAIN) % (1 << 16) + 16)
    (tmp_path / "s").write_bytes(content[: head + 3 * chunk])

    invalid("damaged or truncated", tmp_path / "s", tmp_path / "back", key, compressed=False)


@pytest.mark.parametrize("at", [30, 300, -1, -100_000])
def test_encrypted_data_with_a_flipped_bit_is_refused(sealed, key, tmp_path, at):
    content = bytearray(sealed.read_bytes())
    content[at] ^= 1
    sealed.write_bytes(content)

    invalid("damaged or truncated|no identity matches", sealed, tmp_path / "back", key)


def test_bytes_after_encrypted_data_are_refused(sealed, key, tmp_path):
    sealed.write_bytes(sealed.read_bytes() + b"x")

    invalid("damaged or truncated", sealed, tmp_path / "back", key)


@pytest.mark.parametrize("cut", [1, 4, 5, 1000, 500_000])
def test_compressed_data_that_is_truncated_is_refused(plain, tmp_path, cut):
    pack(plain, tmp_path / "s", level=3, recipients=[])
    (tmp_path / "s").write_bytes((tmp_path / "s").read_bytes()[:-cut])

    invalid("compressed data is truncated", tmp_path / "s", tmp_path / "back")


@pytest.mark.parametrize("at", [0, 100, 400_000, -1])
def test_compressed_data_with_a_byte_changed_is_refused(plain, tmp_path, at):
    pack(plain, tmp_path / "s", level=3, recipients=[])
    content = bytearray((tmp_path / "s").read_bytes())
    content[at] ^= 0xFF
    (tmp_path / "s").write_bytes(content)

    invalid("compressed data is (damaged|truncated)", tmp_path / "s", tmp_path / "back")


@pytest.mark.parametrize("more", [b"x", b"x" * 5000, zstd.compress(b"another frame")])
def test_bytes_after_compressed_data_are_refused(plain, key, tmp_path, more):
    pack(plain, tmp_path / "s", level=3, recipients=[])
    (tmp_path / "twice").write_bytes((tmp_path / "s").read_bytes() + more)
    pack(tmp_path / "twice", tmp_path / "e", level=None, recipients=[key.public])

    invalid("extra bytes", tmp_path / "twice", tmp_path / "back")
    invalid("extra bytes", tmp_path / "e", tmp_path / "back", key)


@pytest.mark.parametrize("content", [b"", b"\x28", b"no frame at all"])
def test_invalid_compressed_data_is_refused(tmp_path, content):
    (tmp_path / "s").write_bytes(content)

    invalid("compressed data is (damaged|truncated)", tmp_path / "s", tmp_path / "back")


def test_decompression_bomb_stops_at_the_limit(tmp_path, key):
    with (tmp_path / "zeros").open("wb") as file:
        file.truncate(200 << 20)
    pack(tmp_path / "zeros", tmp_path / "s", level=19, recipients=[key.public])
    assert (tmp_path / "s").stat().st_size < 20_000

    invalid("expected 1000000 bytes", tmp_path / "s", tmp_path / "back", key, limit_bytes=1_000_000)


@pytest.mark.parametrize("compressed", [False, True])
def test_the_limit_itself_is_allowed_and_a_byte_less_is_not(plain, tmp_path, compressed):
    pack(plain, tmp_path / "s", level=3 if compressed else None, recipients=[])

    invalid("expected", tmp_path / "s", tmp_path / "b", compressed=compressed, limit_bytes=len(PLAIN) - 1)
    opened(tmp_path / "s", tmp_path / "back", compressed=compressed, limit_bytes=len(PLAIN))

    assert (tmp_path / "back").read_bytes() == PLAIN


def test_open_target_is_used_and_left_open(sealed, tmp_path, key):
    before = sorted(tmp_path.iterdir())
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        found = unpack(sealed, file, compressed=True, identities=[key.path], limit_bytes=len(PLAIN))
        file.seek(0)

        assert file.read() == PLAIN
    assert found == part(found.file, PLAIN)
    assert sorted(tmp_path.iterdir()) == before


def test_open_target_is_limited_and_not_deleted(sealed, tmp_path, key):
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        with pytest.raises(SnapshotInvalid, match=" 10 bytes"):
            unpack(sealed, file, compressed=True, identities=[key.path], limit_bytes=10)

        assert not file.closed


def test_frame_that_needs_too_much_memory_is_refused(tmp_path):
    """Source: RFC 8878, 3.1.1.1.2: the byte after the descriptor has the exponent of the window, less 10."""
    too_large = module.WINDOW_BYTES.bit_length() - 10
    (tmp_path / "s").write_bytes(b"\x28\xb5\x2f\xfd\x00" + bytes([too_large << 3]) + b"\x01\x00\x00")

    invalid("too much memory", tmp_path / "s", tmp_path / "back")


# ---- identities -------------------------------------------------------------------------------------------------


def test_encrypted_file_needs_an_identity(sealed, tmp_path):
    err = invalid("no identity was given", sealed, tmp_path / "back")

    assert "--identity" in err.remedy


def test_wrong_identity_is_reported(sealed, tmp_path):
    invalid("no identity matches", sealed, tmp_path / "back", Key(tmp_path, "other"))


@pytest.mark.parametrize(
    ("mode", "owner", "group", "flags", "accepted"),
    [
        (0o440, 0, os.getegid(), os.ST_RDONLY, True),
        (0o444, 0, os.getegid(), os.ST_RDONLY, False),
        (0o440, 1, os.getegid(), os.ST_RDONLY, False),
        (0o440, 0, os.getegid() + 1, os.ST_RDONLY, False),
        (0o440, 0, os.getegid(), 0, False),
    ],
)
def test_only_a_mounted_secret_may_be_readable_by_the_group(mode, owner, group, flags, accepted):
    status = os.stat_result((mode, 0, 0, 1, owner, group, 0, 0, 0, 0))

    assert is_mounted_secret(status, flags) is accepted


@pytest.mark.parametrize("mode", [0o440, 0o640, 0o604, 0o620, 0o601])
def test_identity_readable_by_others_is_refused(sealed, key, tmp_path, mode):
    key.path.chmod(mode)

    with pytest.raises(BadUsage, match=rf"mode 0{mode:o}") as caught:
        opened(sealed, tmp_path / "back", key)

    assert caught.value.remedy == f"chmod 600 {key.path}"
    assert not (tmp_path / "back").exists()


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ("", "no identity"),
        ("# only a comment\n", "no identity"),
        ("age1notsecret\n", "no identity"),
        ("AGE-SECRET-KEY-1NONSENSE\n", "cannot use"),
        ("-----BEGIN OPENSSH PRIVATE KEY-----\nbm90IG9uZQ==\n", "cannot use"),
        ("-----BEGIN PRIVATE KEY-----\nbm90IG9uZQ==\n", "cannot use"),
        ("age-encryption.org/v1\n-> scrypt\n", "encrypted"),
    ],
)
def test_invalid_identity_file_is_reported(sealed, key, tmp_path, content, said):
    key.path.write_text(content)

    with pytest.raises(BadUsage, match=said) as caught:
        opened(sealed, tmp_path / "back", key)

    assert "NONSENSE" not in str(caught.value)


def test_an_ssh_key_with_a_passphrase_is_refused(plain, tmp_path):
    private, public = ssh_key(tmp_path, "ed25519", phrase="secret phrase")
    pack(plain, tmp_path / "s", level=3, recipients=resolve_recipients([public]))

    with pytest.raises(BadUsage, match="must be decrypted first") as caught:
        unpack(tmp_path / "s", tmp_path / "back", compressed=True, identities=[private])

    assert "passphrase" in caught.value.remedy


def test_an_identity_file_that_is_missing_is_reported(sealed, tmp_path):
    with pytest.raises(BadUsage, match="no-such-file: No such file"):
        unpack(sealed, tmp_path / "back", compressed=True, identities=[tmp_path / "no-such-file"])


# ---- files ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("present", ["file", "link", "directory"])
def test_existing_target_is_not_overwritten(plain, tmp_path, present):
    target = tmp_path / "target"
    make = {
        "file": lambda: target.write_bytes(b"mine"),
        "link": lambda: target.symlink_to(tmp_path / "elsewhere"),
        "directory": target.mkdir,
    }
    make[present]()

    with pytest.raises(StoreError, match="exists"):
        pack(plain, target, level=3, recipients=[])

    assert os.path.lexists(target)
    assert not (tmp_path / "elsewhere").exists()


def test_a_target_in_no_directory_is_reported(plain, tmp_path):
    with pytest.raises(StoreError, match=r"nowhere/s: No such file"):
        pack(plain, tmp_path / "nowhere" / "s", level=3, recipients=[])


def test_a_source_that_is_missing_is_reported_and_leaves_nothing(tmp_path):
    with pytest.raises(StoreError, match="plain: No such file"):
        pack(tmp_path / "plain", tmp_path / "s", level=3, recipients=[])

    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("encrypted", [False, True])
def test_full_disk_during_encryption_leaves_nothing(plain, key, tmp_path, level, encrypted):
    before = sorted(tmp_path.iterdir())
    recipients = [key.public] if encrypted else []

    with (
        small_disk(300_000),
        pytest.raises(StoreError, match=r"300000 bytes: File too large"),
    ):
        pack(plain, tmp_path / "s", level=level, recipients=recipients)

    assert sorted(tmp_path.iterdir()) == before


def test_full_disk_during_decryption_leaves_nothing(sealed, key, tmp_path):
    before = sorted(tmp_path.iterdir())

    with small_disk(1_000_000), pytest.raises(StoreError, match="File too large"):
        opened(sealed, tmp_path / "back", key)

    assert sorted(tmp_path.iterdir()) == before


@pytest.mark.parametrize("length", [2 << 20, 8 << 20])
def test_source_that_changes_size_is_reported(tmp_path, length):
    (tmp_path / "plain").write_bytes(os.urandom(4 << 20))

    def shaken(frame):
        for piece in frame:
            os.truncate(tmp_path / "plain", length)
            yield piece

    with (tmp_path / "plain").open("rb") as file:
        frame = shaken(module._compress(module._read(file), file, 3))
        with pytest.raises(SnapshotInvalid, match="changed"):
            list(frame)


@pytest.mark.parametrize("failure", [KeyboardInterrupt(), OSError(errno.EIO, "Input/output error")])
def test_interrupt_during_encryption_is_not_masked(key, tmp_path, failure):
    def pieces():
        yield b"x" * 100_000
        raise failure

    with (
        pytest.raises(type(failure)),
        module._OutputFile(tmp_path / "s") as sink,
    ):
        module._encrypt(module._IteratorReader(pieces()), sink, [module.parse_recipient(key.public)], tmp_path)

    assert not (tmp_path / "s").exists()


def test_disk_that_fills_at_the_last_encrypted_bytes_is_reported(tmp_path, key):
    source = tmp_path / "small"
    source.write_bytes(bytes(3000))  # less than pyrage's buffer

    with pytest.raises(StoreError, match="cannot write"), small_disk(1000):
        pack(source, tmp_path / "packed", level=None, recipients=[key.public])

    assert not (tmp_path / "packed").exists()


# ---- recipients -------------------------------------------------------------------------------------------------


def test_recipients_are_deduplicated(key, tmp_path):
    other = Key(tmp_path, "other")
    _, public = ssh_key(tmp_path, "ed25519")
    (tmp_path / "list").write_text(f"# who may open backups\n\n{key.public}\n{public}{other.public}\n")

    assert resolve_recipients([key.public, f"@{tmp_path}/list"]) == (
        key.public,
        " ".join(public.split()[:2]),
        other.public,
    )


def test_empty_recipient_list():
    assert resolve_recipients([]) == ()


@pytest.mark.parametrize(
    "text",
    [
        "",
        "age1",
        "someone",
        "age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq",
        "ssh-ed25519 AAAA",
        "a b",
    ],
)
def test_invalid_recipient_is_refused(text):
    with pytest.raises(BadUsage, match="--recipient") as caught:
        resolve_recipients([text])

    assert "age1" in caught.value.remedy


def test_unsupported_ssh_key_type_is_refused(tmp_path):
    _, public = ssh_key(tmp_path, "ecdsa")

    with pytest.raises(BadUsage, match="--recipient"):
        resolve_recipients([public])


def test_a_secret_that_is_given_as_a_recipient_is_not_repeated(key, tmp_path):
    secret = key.path.read_text().splitlines()[-1]

    with pytest.raises(BadUsage, match="private key") as caught:
        resolve_recipients([f" {secret}"])

    assert secret[-20:] not in f"{caught.value} {caught.value.remedy}"
    with pytest.raises(BadUsage, match=r"line 4: .*private key"):
        resolve_recipients([f"@{key.path}"])


@pytest.mark.parametrize(("content", "said"), [(None, "No such file"), ("# none\n", "no keys")])
def test_a_file_without_recipients_is_refused(tmp_path, content, said):
    if content is not None:
        (tmp_path / "list").write_text(content)

    with pytest.raises(BadUsage, match=said):
        resolve_recipients([f"@{tmp_path}/list"])


def test_a_bad_line_of_a_file_is_named_by_its_number(tmp_path, key):
    (tmp_path / "list").write_text(f"{key.public}\nnobody\n")

    with pytest.raises(BadUsage, match=r"list, line 2: .*`nobody`"):
        resolve_recipients([f"@{tmp_path}/list"])

"""Who has vouched for which host key."""

import base64
import os
import subprocess
from pathlib import Path

import pytest

from orchestrator.errors import BadUsage, HostKeyChanged, HostKeyUnknown, Refused
from orchestrator.transport import known_hosts
from orchestrator.transport.known_hosts import (
    HostKey,
    HostKeyVerdict,
    add_keys,
    check_known,
    covers,
    evaluate_key,
    hashed,
    known_key_types,
    parse,
)

OLD, NEW = HostKey("ssh-ed25519", b"the old key"), HostKey("ssh-ed25519", b"the new key")
RSA = HostKey("ssh-rsa", b"an RSA key")


def line(names, key=OLD, marker=""):
    return f"{marker} {names} {key.kind} {base64.b64encode(key.blob).decode()} a comment\n".lstrip()


def entries(*lines):
    return parse("".join(lines), "known_hosts")


@pytest.mark.parametrize(
    ("names", "name", "expected"),
    [
        ("node-1", "node-1", True),
        ("node-1", "node-10", False),
        ("NODE-1", "node-1", True),
        ("a,node-1,10.0.0.1", "10.0.0.1", True),
        ("node-*", "node-1", True),
        ("node-?", "node-10", False),
        ("node-*,!node-1", "node-1", False),
        ("!node-1", "node-2", False),
        ("[10.0.0.1]:2222", "[10.0.0.1]:2222", True),
        ("10.0.0.1", "[10.0.0.1]:2222", False),
        ("[10.0.0.*]:22*", "[10.0.0.9]:2222", True),
        (hashed("node-1", b"s" * 20), "node-1", True),
        (hashed("node-1", b"s" * 20), "node-2", False),
        ("|1|broken", "node-1", False),
        ("|1|c2FsdA==|!!", "node-1", False),
    ],
)
def test_line_covers_the_hosts_that_its_patterns_match(names, name, expected):
    assert covers(names, name) is expected


def test_port_is_part_of_the_name_unless_it_is_22():
    assert known_hosts.known_name("Node-1", 22) == "node-1"
    assert known_hosts.known_name("10.0.0.1", 2222) == "[10.0.0.1]:2222"


def test_comments_and_invalid_lines_are_skipped():
    assert entries("# a comment\n", "\n", "node-1\n", "node-1 ssh-rsa\n", "node-1 ssh-rsa not-base64\n") == ()


def test_missing_files_have_no_entries(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "file").write_text("")

    paths = [tmp_path / "none", tmp_path / "file" / "below", tmp_path, tmp_path / "pipe", Path("/dev/null")]
    assert known_hosts.load(paths) == ()


@pytest.mark.parametrize(
    ("lines", "key", "expected"),
    [
        ([], OLD, HostKeyVerdict.UNKNOWN),
        ([line("node-2")], OLD, HostKeyVerdict.UNKNOWN),
        ([line("node-1")], OLD, HostKeyVerdict.KNOWN),
        ([line("node-1")], NEW, HostKeyVerdict.CHANGED),
        ([line("node-1", RSA)], NEW, HostKeyVerdict.CHANGED),
        ([line("node-1"), line("node-1", NEW)], NEW, HostKeyVerdict.KNOWN),
        ([line("*", OLD, "@revoked"), line("node-1")], OLD, HostKeyVerdict.REVOKED),
        ([line("*", OLD, "@revoked"), line("node-1", NEW)], NEW, HostKeyVerdict.KNOWN),
        ([line("*", RSA, "@cert-authority")], OLD, HostKeyVerdict.UNKNOWN),
    ],
)
def test_key_is_checked_against_all_matching_lines(lines, key, expected):
    assert evaluate_key(entries(*lines), "node-1", key)[0] is expected


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([line("node-1")], HostKeyVerdict.KNOWN),
        ([line("node-1", NEW)], HostKeyVerdict.UNKNOWN),
        ([line("node-1"), line("[node-1]:2222", NEW)], HostKeyVerdict.CHANGED),
        ([line("node-1"), line("node-1", OLD, "@revoked")], HostKeyVerdict.REVOKED),
        ([line("node-2")], HostKeyVerdict.UNKNOWN),
    ],
)
def test_on_another_port_a_key_counts_that_is_known_for_the_host(lines, expected):
    """Source: sshconnect.c, `check_host_key`: "found matching key w/out port"."""
    found = entries(*lines)

    assert evaluate_key(found, "[node-1]:2222", OLD)[0] is expected
    if expected is HostKeyVerdict.KNOWN:
        assert known_key_types(found, "[node-1]:2222") == (OLD.kind,)
        assert known_hosts.key_states(found, "node-1", "[node-1]:2222", [OLD], replace=False) == {OLD: "known"}


@pytest.mark.parametrize("listed", [True, False])
def test_a_list_that_ssh_keygen_made_is_read_by_ssh_keygen(tmp_path, listed):
    for name in ("stolen", "good"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / name], check=True)
    subprocess.run(["ssh-keygen", "-q", "-k", "-f", tmp_path / "krl", tmp_path / "stolen.pub"], check=True)
    kind, blob = (tmp_path / ("stolen.pub" if listed else "good.pub")).read_text().split()[:2]
    shown = HostKey(kind, base64.b64decode(blob))

    if listed:
        with pytest.raises(HostKeyChanged, match="revoked in"):
            known_hosts.check_not_revoked(tmp_path / "krl", "node-1", shown)
    else:
        known_hosts.check_not_revoked(tmp_path / "krl", "node-1", shown)


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("", "\r", HostKeyVerdict.KNOWN),
        ("\t ", "", HostKeyVerdict.KNOWN),
        ("\ufeff", "", HostKeyVerdict.UNKNOWN),
        ("\ufeff# saved by an editor\r\n", "\r", HostKeyVerdict.KNOWN),
    ],
)
def test_files_from_other_systems_are_read_as_ssh_reads_them(tmp_path, before, after, expected):
    path = tmp_path / "known_hosts"
    path.write_bytes(f"{before}{line('node-1').rstrip()}{after}\n".encode())
    found = subprocess.run(["ssh-keygen", "-F", "node-1", "-f", path], capture_output=True, check=False)

    assert evaluate_key(known_hosts.load([path]), "node-1", OLD)[0] is expected
    assert (found.returncode == 0) == (expected is HostKeyVerdict.KNOWN)


def test_a_known_key_passes():
    check_known(entries(line("node-1")), "node-1", "node-1", OLD)


def test_unknown_key_error_has_the_fingerprint_and_the_trust_command():
    with pytest.raises(HostKeyUnknown, match=r"SHA256:") as caught:
        check_known((), "node-1", "[10.0.0.1]:2222", OLD)

    assert "node-1 ([10.0.0.1]:2222)" in str(caught.value)
    assert OLD.fingerprint in str(caught.value)
    assert "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub" in caught.value.remedy
    assert "orchestrator hosts trust node-1" in caught.value.remedy


def test_changed_key_error_has_both_fingerprints_and_the_line():
    with pytest.raises(HostKeyChanged, match="known_hosts:1") as caught:
        check_known(entries(line("node-1")), "node-1", "node-1", NEW)

    assert OLD.fingerprint in str(caught.value)
    assert NEW.fingerprint in str(caught.value)
    assert "--accept HostKeyChanged" in caught.value.remedy


def test_a_revoked_key_is_never_accepted_by_a_command():
    with pytest.raises(HostKeyChanged, match="revoked") as caught:
        check_known(entries(line("*", OLD, "@revoked")), "node-1", "node-1", OLD)

    assert "trust" not in caught.value.remedy


def test_cert_authority_line_is_reported_as_unsupported():
    with pytest.raises(HostKeyUnknown, match="host certificates"):
        check_known(entries(line("*", RSA, "@cert-authority")), "node-1", "node-1", OLD)


@pytest.mark.parametrize(("kind", "file"), [("ssh-rsa", "rsa"), ("ecdsa-sha2-nistp256", "ecdsa")])
def test_the_file_to_compare_with_is_the_one_of_the_keys_kind(kind, file):
    with pytest.raises(HostKeyUnknown) as caught:
        check_known((), "node-1", "node-1", HostKey(kind, b"x"))

    assert f"ssh_host_{file}_key.pub" in caught.value.remedy


def test_kinds_that_are_known_are_asked_for_in_their_order():
    lines = entries(line("node-1", RSA), line("node-1"), line("node-1", NEW), line("*", OLD, "@revoked"))

    assert known_key_types(lines, "node-1") == ("ssh-rsa", "ssh-ed25519")


# ---- changes ----------------------------------------------------------------------------------------------------


def changed(text, *keys, replace=False, salt=b""):
    return add_keys(text, "known_hosts", "node-1", keys, replace=replace, salt=salt)


def test_new_keys_are_appended_and_known_ones_skipped():
    text = "# mine\n" + line("node-1")

    assert changed(text, OLD) == text
    assert changed(text, OLD, RSA) == text + line("node-1", RSA).replace(" a comment", "")


def test_missing_final_newline_is_added_before_appending():
    assert changed("# mine", OLD).splitlines()[0] == "# mine"


def test_names_can_be_hashed():
    (entry,) = parse(changed("", OLD, salt=b"s" * 20), "")

    assert entry.names.startswith("|1|")
    assert entry.covers("node-1")


def test_other_keys_are_removed_only_with_replace():
    text = line("node-1") + line("node-2")

    assert evaluate_key(parse(changed(text, NEW), ""), "node-1", OLD)[0] is HostKeyVerdict.KNOWN
    assert changed(text, NEW, replace=True) == line("node-2") + line("node-1", NEW).replace(" a comment", "")


def test_removing_a_name_keeps_the_line_for_other_hosts():
    text = line("a,node-1,10.0.0.1") + line(hashed("node-1", b"s" * 20))

    assert changed(text, NEW, replace=True).splitlines()[0] == line("a,10.0.0.1").rstrip()


def test_revocations_stay():
    text = line("*", OLD, "@revoked")

    assert changed(text, NEW, replace=True).startswith(text)


def test_a_pattern_for_many_hosts_is_not_changed_for_one():
    with pytest.raises(Refused, match=r"node-\*"):
        changed(line("node-*"), NEW, replace=True)


def test_a_file_is_made_private_and_keeps_its_mode_and_its_link_later(tmp_path):
    path, link = tmp_path / "ssh" / "real", tmp_path / "known_hosts"
    link.symlink_to(path)

    known_hosts.trust(link, "node-1", [OLD], replace=False)
    assert path.stat().st_mode & 0o777 == 0o600

    path.chmod(0o644)
    known_hosts.trust(link, "node-1", [RSA], replace=False, hash_names=True)
    assert link.is_symlink()
    assert path.stat().st_mode & 0o777 == 0o644
    assert [evaluate_key(known_hosts.load([link]), "node-1", key)[0] for key in (OLD, RSA)] == [
        HostKeyVerdict.KNOWN
    ] * 2
    assert list(path.parent.iterdir()) == [path]


def test_crlf_line_endings_are_kept(tmp_path):
    path = tmp_path / "known_hosts"
    path.write_bytes(b"# mine\r\n\r\nnode-9 ssh-rsa AAAA\r\n")

    known_hosts.trust(path, "node-1", [OLD], replace=True)

    assert path.read_bytes().startswith(b"# mine\r\n\r\nnode-9 ssh-rsa AAAA\r\nnode-1 ssh-ed25519 ")


def test_a_file_that_cannot_be_replaced_stays_as_it_is(tmp_path):
    path = tmp_path / ("k" * 250)  # what is written first has a longer name, which no file system takes
    path.write_text("# mine\n")

    with pytest.raises(BadUsage, match=r"File name too long"):
        known_hosts.trust(path, "node-1", [OLD], replace=False)

    assert path.read_text() == "# mine\n"


@pytest.mark.parametrize("what", ["pipe", "directory", "link to a device", "link elsewhere", "below a file"])
def test_only_a_regular_file_of_the_users_takes_new_keys(tmp_path, monkeypatch, what):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    path = tmp_path / "home" / "known_hosts"
    path.parent.mkdir()
    machine = tmp_path / "machine" / "known_hosts"
    machine.parent.mkdir()
    machine.write_text("# everybody's\n")
    match what:
        case "pipe":
            os.mkfifo(path)
        case "directory":
            path.mkdir()
        case "link to a device":
            path.symlink_to("/dev/null")
        case "link elsewhere":
            path.symlink_to(machine)
        case "below a file":
            path.write_text("")
            path /= "below"
    before = path.lstat() if os.path.lexists(path) else None

    with pytest.raises(BadUsage, match=f"node-1: .*{path}") as caught:
        known_hosts.trust(path, "node-1", [OLD], replace=True)

    assert "UserKnownHostsFile" in caught.value.remedy
    assert (path.lstat() if os.path.lexists(path) else None) == before
    assert machine.read_text() == "# everybody's\n"
    assert Path("/dev/null").is_char_device()


def test_a_file_in_utf_16_is_named_and_not_mistaken_for_an_empty_one(tmp_path):
    path = tmp_path / "known_hosts"
    path.write_text(line("node-1"), encoding="utf-16")

    with pytest.raises(BadUsage, match="UTF-16") as caught:
        known_hosts.load([path])

    assert f"iconv -f utf-16 -t utf-8 {path}" in caught.value.remedy


def test_entry_without_the_port_does_not_hide_a_changed_key():
    found = entries(line("node-1", NEW), line("[node-1]:2222", OLD))

    assert known_hosts.key_states(found, "node-1", "[node-1]:2222", [NEW], replace=True) == {NEW: "changed"}

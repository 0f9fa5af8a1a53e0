"""SFTP destinations: servers that behave differently from OpenSSH's, and detecting SFTP-only accounts."""

import struct

import pytest

from orchestrator.engine.host import Completed, FileRefused, ProtocolError
from orchestrator.errors import HostLacks, HostUnreachable, StoreError
from orchestrator.maintenance.backups.store.destinations.host import HostStore
from orchestrator.maintenance.backups.store.destinations.sftp import AccountStore, SftpStore
from orchestrator.transport.sftp import PIECE_BYTES, SftpFiles

STATUS, HANDLE, DATA, NAME, ATTRS = 101, 102, 103, 104, 105


def string(content):
    return struct.pack(">I", len(content)) + content


def packet(kind, *fields):
    body = b"".join(struct.pack(">I", f) if isinstance(f, int) else f for f in fields)
    return struct.pack(">IB", len(body) + 1, kind) + body


def version(*extensions, number=3):
    return packet(2, number, *(string(word) for name in extensions for word in (name, b"1")))


def status(number, code=0, said=b""):
    return packet(STATUS, number, code, string(said), string(b""))


def data(number, content):
    return packet(DATA, number, string(content))


HANDLE_1 = packet(HANDLE, 1, string(b"h"))


class Scripted:
    """A server whose answers are known beforehand, and come in small portions."""

    def __init__(self, *answers):
        self.rest = b"".join(answers)
        self.sent = []
        self.breaks_after = 1 << 20

    def send(self, content):
        if len(self.sent) > self.breaks_after:
            self.rest = b""
            raise HostUnreachable("broken", remedy="wait")
        self.sent.append(content)

    def receive(self, max_bytes):
        taken, self.rest = self.rest[: min(max_bytes, 7)], self.rest[min(max_bytes, 7) :]
        return taken


def files(*answers):
    return SftpFiles(Scripted(version(), *answers), "vault")


def read(*answers, size):
    return b"".join(files(HANDLE_1, *answers).read("a", size))


def test_answers_may_come_in_any_order():
    first, second = b"a" * PIECE_BYTES, b"b" * 10

    assert read(data(3, second), data(2, first), status(4), size=PIECE_BYTES + 10) == first + second


def test_server_may_return_less_than_requested():
    assert read(data(2, b"ab"), data(3, b"c"), status(4), size=3) == b"abc"


def test_truncated_file_is_an_error():
    with pytest.raises(ProtocolError, match="shorter"):
        read(data(2, b"ab"), status(3, 1), status(4), size=3)


def test_error_in_the_last_write_is_raised():
    answers = HANDLE_1, status(2), status(3), status(4, 4, b"disk on\nfire"), status(5)

    with pytest.raises(FileRefused, match=r"failure \(disk on fire\)$"):
        files(*answers).write("a", [b"x", b"y"])


def test_error_in_an_earlier_write_is_raised():
    answers = HANDLE_1, status(2), status(3, 4, b"Failure"), status(4), status(5)

    with pytest.raises(FileRefused, match=r"failure$"):
        files(*answers).write("a", [b"x", b"y"])


def test_file_that_cannot_be_replaced_is_not_removed():
    stream = Scripted(version(b"posix-rename@openssh.com"), status(1, 4, b"Failure"))

    with pytest.raises(FileRefused):
        SftpFiles(stream, "vault").rename("a", "b")

    assert len(stream.sent) == 2


@pytest.mark.parametrize("request_number", range(1, 8))
def test_connection_that_breaks_at_any_request_is_a_host_error(request_number):
    stream = Scripted(version(), HANDLE_1, *(data(n, b"x" * PIECE_BYTES) for n in range(2, 12)))
    talking = SftpFiles(stream, "vault")
    stream.breaks_after = request_number

    with pytest.raises(HostUnreachable):
        list(talking.read("a", 10 * PIECE_BYTES))


def test_interrupt_does_not_wait_for_responses():
    stream = Scripted(version(), HANDLE_1, status(2), status(3))
    talking = SftpFiles(stream, "vault")

    def interrupted(_):
        stream.receive = None
        raise KeyboardInterrupt

    def pieces():
        yield b"x"
        stream.receive = interrupted

    with pytest.raises(KeyboardInterrupt):
        talking.write("a", pieces())


@pytest.mark.parametrize(
    ("said", "why"),
    [(b"Welcome to vault!\n", "not SFTP"), (b"", "exited"), (status(1), "not SFTP"), (packet(2), "not SFTP")],
)
def test_non_sftp_response_is_recognized(said, why):
    with pytest.raises(ProtocolError, match=why):
        SftpFiles(Scripted(said), "vault")


def test_login_shell_noise_is_skipped():
    stream = Scripted(b"*** production ***\n", version(), packet(ATTRS, 1, 1, 0, 5))

    assert SftpFiles(stream, "vault").stat("a").size_bytes == 5


def test_missing_attributes_are_unknown():
    found = files(packet(ATTRS, 1, 0)).stat("a")

    assert (found.size_bytes, found.mode, found.modified) == (None, None, None)


# ---- what the store makes of it ---------------------------------------------------------------------------------


class Talking:
    """A host whose server is a script."""

    name = "vault"

    def __init__(self, *answers):
        self.answers = answers

    def with_sftp(self, talk, *, silence_s):
        return talk(SftpFiles(Scripted(*self.answers), self.name))


def store(*answers):
    return SftpStore(Talking(*answers), "/srv", "sftp://me@vault:2222/srv")


def test_account_without_sftp_gets_a_hint():
    with pytest.raises(StoreError, match=r"^sftp://me@vault:2222/srv: vault .*SFTP") as caught:
        store(b"This account is not available.\n").list_files()

    assert "`sftp sftp://me@vault:2222`" in caught.value.remedy


def test_server_that_exits_midway_is_retried():
    with pytest.raises(HostUnreachable, match="exited"):
        store(version()).list_files()


def test_invalid_server_response_is_a_store_error():
    with pytest.raises(StoreError, match="not SFTP: Expected handle"):
        store(version(), data(1, b"x")).list_files()


def test_missing_file_type_is_not_guessed():
    listed = packet(NAME, 2, 1, string(b"a.db"), string(b""), 0)

    with pytest.raises(StoreError, match=r"size.* a\.db"):
        store(version(), HANDLE_1, listed, status(3, 1), status(4)).list_files()


# ---- shell or SFTP ----------------------------------------------------------------------------------------------


class Account:
    """A host that answers a command, or does not."""

    name = "vault"

    def __init__(self, answer, rc=0):
        self.answer, self.rc = answer, rc
        self.asked = []

    def run(self, argv, **how):
        self.asked.append((argv, how["sudo"]))
        if isinstance(self.answer, Exception):
            raise self.answer
        return Completed(tuple(argv), self.rc, self.answer, b"", 0.0)


def chosen(account):
    return AccountStore(account, "/srv", "sftp://vault/srv").chosen


def test_an_account_that_echoes_has_a_shell():
    assert isinstance(chosen(Account(b"shell\n")), HostStore)


@pytest.mark.parametrize(
    "account",
    [
        Account(b""),
        Account(b"This account is currently not available.\n", rc=1),
        Account(b"shell\n", rc=1),
        Account(b"Welcome!\nshell\n"),
        Account(b"\0\0\0\5\2\0\0\0\3"),
        Account(HostLacks("it runs no commands", remedy="use another")),
    ],
)
def test_any_other_account_is_assumed_to_be_sftp_only(account):
    assert isinstance(chosen(account), SftpStore)


def test_an_account_that_cannot_be_asked_is_not_guessed():
    with pytest.raises(HostUnreachable):
        chosen(Account(HostUnreachable("away", remedy="wait")))


def test_account_type_is_checked_once_on_first_use():
    account = Account(b"shell\n")
    store = AccountStore(account, "/srv", "sftp://vault/srv")
    before = list(account.asked)

    assert store.chosen is store.chosen

    assert (before, account.asked) == ([], [(["sh", "-c", "echo shell"], False)])

"""SSH connections, over any number of jump hosts. Each host's key is checked before anything else is sent."""

from __future__ import annotations

import contextlib
import logging
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import paramiko

from orchestrator.engine.clock import Clock, SystemClock
from orchestrator.engine.host import Stream
from orchestrator.engine.parallel import merge_errors
from orchestrator.errors import HostError, HostLacks, HostUnreachable
from orchestrator.local.child_process import ChildProcess
from orchestrator.shell import invocation
from orchestrator.transport import commands, known_hosts, ssh_channel
from orchestrator.transport.backoff import ConnectBackoff
from orchestrator.transport.config import Hop, Route
from orchestrator.transport.keyring import Keyring
from orchestrator.transport.known_hosts import HostKey
from orchestrator.transport.open_files import connection_limit
from orchestrator.transport.output import CommandOutput
from orchestrator.transport.process import connection_lost
from orchestrator.transport.ssh_channel import BROKEN, ChannelStream, Exchange
from orchestrator.transport.ssh_login import error_text, log_in
from orchestrator.transport.ssh_session import SshSession

BANNER_S = 15.0
CHANNEL_S = 15.0
KEEPALIVE_S = 10
#: The connection is closed if sent data is not acknowledged for this long. Source: tcp(7), TCP_USER_TIMEOUT.
UNACKNOWLEDGED_S = 30.0
#: How long ProxyCommand may run after its connection is closed.
PROXY_EXIT_S = 1.0
_WINDOW_BYTES = 1 << 22
#: Its socket, the file for its stderr, and the pipe of `ChildProcess`.
_PROXY_COMMAND_FILES = 3
_CHANNEL_RETRY_S = 0.25

#: Only algorithms that OpenSSH still has, the fastest ones first.
_CIPHERS = ("aes128-gcm@openssh.com", "aes256-gcm@openssh.com", "aes128-ctr", "aes192-ctr", "aes256-ctr")
_MACS = ("hmac-sha2-256-etm@openssh.com", "hmac-sha2-512-etm@openssh.com", "hmac-sha2-256", "hmac-sha2-512")
#: Type of a host key -> its signature algorithms. Source: RFC 8332: RSA keys sign with SHA-2.
_ALGORITHMS = {
    "ssh-ed25519": ("ssh-ed25519",),
    "ecdsa-sha2-nistp256": ("ecdsa-sha2-nistp256",),
    "ecdsa-sha2-nistp384": ("ecdsa-sha2-nistp384",),
    "ecdsa-sha2-nistp521": ("ecdsa-sha2-nistp521",),
    "ssh-rsa": ("rsa-sha2-512", "rsa-sha2-256"),
}

# paramiko also logs the errors that it raises, and logging would print them to stderr.
logging.getLogger("paramiko").addHandler(logging.NullHandler())
logging.getLogger("paramiko").propagate = False


class ConnectionPool:
    """Makes connections. All hosts behind a jump host share one connection to it. Thread-safe.

    `limit` returns how many open files the connections may use.
    """

    def __init__(
        self, keyring: Keyring, clock: Clock | None = None, limit: Callable[[], int] = connection_limit
    ) -> None:
        self._limit = limit
        self._connected: dict[SshTransport, int] = {}  # -> its open files, in the order in which they connected
        self._backoff = ConnectBackoff(clock or SystemClock())
        self._keyring = keyring
        self._jump_connections: dict[Route, paramiko.Transport] = {}
        self._jump_locks: dict[Route, threading.Lock] = {}
        self._mutex = threading.Lock()

    def connect(self, route: Route) -> paramiko.Transport:
        """Connect to the last host of a route, check its key, and log in.

        Raises:
            HostUnreachable: A host on the route cannot be reached.
            HostKeyUnknown, HostKeyChanged: A host on the route presents a key that is not the known one.
            HostAuthFailed: A host on the route refuses the login.
        """
        hop = route[-1]
        entries = known_hosts.load(hop.known_files)
        transport = self._handshake(route, known_hosts.known_key_types(entries, hop.known_hosts_name))
        try:
            key = _host_key(transport)
            known_hosts.check_not_revoked(hop.revoked_keys, hop.alias, key)
            problem = known_hosts.why_cannot_store_keys(hop.file_for_new_keys)  # for the hint about an unknown key
            known_hosts.check_known(entries, hop.destination, hop.known_hosts_name, key, why_not_writable=problem)
            with self._backoff.counting_failures((route, transport.address)):
                log_in(transport, hop, self._keyring)
        except BaseException:
            transport.close()
            raise
        self._backoff.reset((route, transport.address))
        transport.set_keepalive(KEEPALIVE_S)
        return transport

    def make_room_for(self, host: SshTransport, route: Route) -> None:
        """Close the oldest idle connections, if there would be too many. Their hosts reconnect when needed."""
        files = _PROXY_COMMAND_FILES if route[-1].proxy_command else 1
        with self._mutex:
            self._connected.pop(host, None)
            excess = sum(self._connected.values()) + files - self._limit()
            for other in list(self._connected):
                if excess <= 0:
                    break
                if other.close_if_idle():
                    excess -= self._connected.pop(other)
            self._connected[host] = files

    def keys(self, route: Route) -> tuple[HostKey, ...]:
        """Return all keys of the last host of a route, without a login. Each type needs a connection of its own."""
        # Each connection asks for all types that are still missing, until the host has none of them (IncompatiblePeer).
        # The usual three keys thus take four connections, which stays below the rate limit of `ufw limit`.
        keys: dict[str, HostKey] = {}
        max_connections = len(_ALGORITHMS)  # even if a host keeps presenting the same type
        for _ in range(max_connections):
            missing_kinds = [kind for kind in _ALGORITHMS if kind not in keys]
            try:
                transport = self._handshake(route, missing_kinds, only_these_kinds=True)
            except paramiko.ssh_exception.IncompatiblePeer:
                break
            key = _host_key(transport)
            transport.close()
            keys[key.kind] = key
        return tuple(keys.values())

    def close(self) -> None:
        with self._mutex:
            for transport in self._jump_connections.values():
                transport.close()
            self._jump_connections.clear()

    def _handshake(self, route: Route, kinds: Sequence[str], *, only_these_kinds: bool = False) -> paramiko.Transport:
        """Connect to a host at the first of its addresses that responds. Its key is not checked yet."""
        # Ask for host keys of these `kinds` first. Source: sshconnect2.c, `order_hostkeyalgs`.
        hop: Hop | None = route[-1]
        errors = []
        while hop is not None:
            try:
                self._backoff.check((route, hop.address))
                with self._backoff.counting_failures((route, hop.address)):
                    return self._handshake_at((*route[:-1], hop), kinds, only_these_kinds=only_these_kinds)
            except HostUnreachable as err:
                errors.append(err)
                hop = hop.fallback  # the same host at its next address, or None
        raise merge_errors(errors)

    def _handshake_at(self, route: Route, kinds: Sequence[str], *, only_these_kinds: bool) -> paramiko.Transport:
        hop = route[-1]
        sock = self._socket(route)
        transport = SshSession(sock, default_window_size=_WINDOW_BYTES)
        transport.address = hop.address
        transport.banner_timeout = transport.handshake_timeout = BANNER_S
        options = transport.get_security_options()
        options.ciphers = _CIPHERS
        options.digests = _MACS
        options.key_types = _host_key_algorithms(kinds if only_these_kinds else [*kinds, *_ALGORITHMS])
        done = threading.Event()
        try:
            transport.start_client(event=done)
            if not done.wait(BANNER_S * 2) or not transport.is_active():
                raise transport.get_exception() or paramiko.SSHException("the SSH handshake timed out")
        except paramiko.ssh_exception.IncompatiblePeer as err:
            transport.close()
            if only_these_kinds:
                raise  # tells `keys` that the host has none of these types
            raise HostError(
                f"{hop.alias} ({hop}): no common SSH algorithms: {err}", remedy="upgrade the SSH server on that host"
            ) from err
        except BROKEN as err:
            where = f"{hop.proxy_command}: {sock.message()}: " if isinstance(sock, ProxyCommandSocket) else ""
            transport.close()
            raise _unreachable(hop, err, where) from err
        return transport

    def _socket(self, route: Route) -> Any:
        """Return a TCP connection to the last host of a route, or an equivalent through a proxy or jump host."""
        *jumps, hop = route
        if jumps:
            return self._open_tunnel(tuple(jumps), hop)
        if hop.proxy_command:
            return ProxyCommandSocket(hop.proxy_command)
        try:
            sock = socket.create_connection((hop.address, hop.port), timeout=hop.connect_s)
        except OSError as err:
            raise _unreachable(hop, err) from err
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if hasattr(socket, "TCP_USER_TIMEOUT"):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(UNACKNOWLEDGED_S * 1000))
        return sock

    def _open_tunnel(self, jumps: Route, hop: Hop) -> Any:
        with self._mutex:
            lock = self._jump_locks.setdefault(jumps, threading.Lock())
        with lock:
            transport = self._jump_connections.get(jumps)
            if transport is None or not transport.is_active():
                transport = self.connect(jumps)
                with self._mutex:
                    self._jump_connections[jumps] = transport
        jump = jumps[-1]
        try:
            return transport.open_channel(
                "direct-tcpip", (hop.address, hop.port), src_addr=("127.0.0.1", 0), timeout=hop.connect_s
            )
        except BROKEN as err:
            if getattr(err, "code", None) == paramiko.OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED:
                raise HostError(
                    f"{jump.alias} ({jump}) does not allow forwarding to {hop.address}:{hop.port}",
                    remedy=f"set AllowTcpForwarding yes in the sshd_config of {jump.alias}, and check PermitOpen there",
                ) from err
            raise _unreachable(hop, err, f"from {jump.alias}: ") from err


class SshTransport:
    """A `machine.Transport` over one connection, which is made when it is needed, and again after it broke."""

    def __init__(self, route: Route, connections: ConnectionPool) -> None:
        self._route = route
        self._host = route[-1]
        self._connections = connections
        self._transport: paramiko.Transport | None = None
        self._open_channels = 0
        self._has_run_a_command = False
        self._condition = threading.Condition()  # guards the connection; notified when a channel closes

    @property
    def user(self) -> str:
        return self._host.user

    @property
    def description(self) -> str:
        return f"ssh {getattr(self._transport, 'address', self._host.address)}"

    @property
    def connected(self) -> bool:
        return self._transport is not None and self._transport.is_active()

    def close(self) -> None:
        with self._condition:
            if self._transport is not None:
                self._transport.close()
            self._transport = None

    def close_if_idle(self) -> bool:
        """Close the connection unless it is in use, and return whether it is closed. Never waits."""
        if not self._condition.acquire(blocking=False):
            return False
        try:
            if not self._open_channels:
                self.close()
            return not self._open_channels
        finally:
            self._condition.release()

    def execute(
        self, argv: Sequence[str], *, stdin: Iterator[bytes], output: CommandOutput, deadline_s: float, repeatable: bool
    ) -> int:
        deadline = time.monotonic() + deadline_s
        with self._channel(deadline) as channel:
            try:
                rc = Exchange(channel, stdin, output, deadline).run(commands.login_shell_line(argv))
            except ssh_channel.RequestRefused as err:
                if self._has_run_a_command:  # so commands are allowed, but the host may have too many processes now
                    # Have it retried like a lost connection. That is always safe, because the command never started.
                    raise self._handle_lost_connection(err, repeatable=True) from err
                raise self._unsupported_error("ForceCommand", "does not allow commands") from err
            except BROKEN as err:
                raise self._handle_lost_connection(err, repeatable=repeatable) from err
            self._has_run_a_command = True
            return rc

    def with_subsystem[T](self, service: str, talk: Callable[[Stream], T], *, silence_s: float) -> T:
        with self._channel(time.monotonic() + silence_s) as channel:
            channel.settimeout(silence_s)
            try:
                ssh_channel.open_service(channel, service, silence_s)
            except ssh_channel.RequestRefused as err:
                raise self._unsupported_error(
                    f"`Subsystem {service} internal-{service}`", f"does not offer {service}"
                ) from err
            except BROKEN as err:
                raise self._handle_lost_connection(err) from err
            return talk(ChannelStream(channel, self._handle_lost_connection))

    def _unsupported_error(self, setting: str, what: str) -> HostLacks:
        alias = self._host.alias
        return HostLacks(
            f"{alias}: its SSH server {what}", remedy=f"see {setting} in {alias}'s sshd_config, or use another host"
        )

    def _handle_lost_connection(self, err: BaseException, *, repeatable: bool = True) -> HostError:
        if isinstance(err, TimeoutError):
            self.close()  # the host would not respond on another channel either
        return connection_lost(self._host.alias, error_text(err), repeatable=repeatable)

    @contextlib.contextmanager
    def _channel(self, deadline: float) -> Iterator[paramiko.Channel]:
        """Open a channel for the block. If the server allows no more channels, wait for another one to close."""
        # Source: sshd_config(5), MaxSessions: 10 for each connection by default. The server refuses more, and the
        # connection stays usable. A channel that was just closed may still count.
        deadline_if_none_open = min(deadline, time.monotonic() + CHANNEL_S)
        with self._condition:
            channel = self._wait_for_channel(deadline, deadline_if_none_open)
            self._open_channels += 1
        try:
            yield channel
        finally:
            ssh_channel.close_channel(channel)
            with self._condition:
                self._open_channels -= 1
                self._condition.notify()

    def _wait_for_channel(self, deadline: float, deadline_if_none_open: float) -> paramiko.Channel:
        while True:
            try:
                return ssh_channel.silent_after_close(self._open_channel())
            except paramiko.ChannelException as err:
                # Without an open channel, there is none to wait for, so give up sooner.
                give_up_at = deadline if self._open_channels else deadline_if_none_open
                if time.monotonic() >= give_up_at:
                    raise _unreachable(self._host, err, "it allows no more sessions: ") from err
                self._condition.wait(_CHANNEL_RETRY_S)

    def _open_channel(self) -> paramiko.Channel:
        """Open a channel. If the connection is broken, make a new one: nothing was started yet.

        Raises:
            paramiko.ChannelException: The server allows no more channels.
        """
        if self._transport is not None and self._transport.is_active():
            try:
                return self._transport.open_session(timeout=CHANNEL_S)
            except paramiko.ChannelException:
                raise
            except BROKEN:
                self._transport.close()

        self._connections.make_room_for(self, self._route)
        transport = self._connections.connect(self._route)
        self._transport = transport
        try:
            return transport.open_session(timeout=CHANNEL_S)
        except paramiko.ChannelException:
            raise
        except BROKEN as err:
            raise _unreachable(self._host, err) from err


def _host_key(transport: paramiko.Transport) -> HostKey:
    key = transport.get_remote_server_key()
    return HostKey(key.get_name(), key.asbytes())


def _host_key_algorithms(kinds: Sequence[str]) -> tuple[str, ...]:
    """Return the signature algorithms of these key types, in order. Unsupported types are skipped."""
    return tuple(dict.fromkeys(algorithm for kind in kinds for algorithm in _ALGORITHMS.get(kind, ())))


def _unreachable(hop: Hop, err: BaseException, where: str = "") -> HostUnreachable:
    return HostUnreachable(
        f"cannot reach {hop.alias} ({hop}): {where}{error_text(err)}",
        remedy=f"check the address, and that the host and its sshd are up; to debug: {hop.debug_command}",
    )


class ProxyCommandSocket(socket.socket):
    """A socket that is connected to ProxyCommand. Closing it terminates the command.

    Source: ssh_config(5), ProxyCommand: a shell runs it with `exec`; its input and output are the connection.
    paramiko may close a socket from its own thread and the caller's at the same time, hence the lock.
    """

    def __init__(self, command: str) -> None:
        ours, theirs = socket.socketpair()
        super().__init__(fileno=ours.detach())
        self._lock = threading.RLock()
        self._message = ""
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115  closed with the socket
        with theirs:
            self._process: ChildProcess[bytes] = ChildProcess(
                invocation(f"exec {command}"),
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=self._stderr,
                start_new_session=True,
            )

    def message(self) -> str:
        """Return the end of the command's stderr."""
        with self._lock:
            self._save_stderr()
            return self._message

    def _save_stderr(self) -> None:
        if not self._stderr.closed:
            self._stderr.seek(0)
            self._message = self._stderr.read().decode(errors="replace").strip()[-256:]

    def close(self) -> None:
        super().close()
        with self._lock:
            self._save_stderr()
            if self._process.poll() is None:
                self._process.terminate()
                with contextlib.suppress(subprocess.TimeoutExpired):
                    self._process.wait(PROXY_EXIT_S)
            if self._process.poll() is None:
                self._process.kill()
                self._process.wait()
            self._stderr.close()

"""An SSH server in this process: the protocol is real, the commands run here, connections can be cut at will."""

import contextlib
import os
import socket
import subprocess
import threading

import paramiko
from paramiko.common import MSG_SERVICE_REQUEST, MSG_UNIMPLEMENTED, cMSG_USERAUTH_BANNER


class FakeSshd:
    """Listens on loopback while the context is open.

    Args:
        key: Its host key; None for a new one.
        accepts: Public keys that may log in, as bytes; None lets everyone in.
        forwards: Channels to other addresses are allowed.

    Attributes:
        subsystems: Name -> the program that serves it.
        refuses: Commands are not run.
        after_service_request: What it does when a login begins: `accept`, `banner` (sends one first) or `disconnect`.
        silent: Requests for a subsystem are not answered.
        ended: It has stopped listening.
        code: What a login needs in addition to a key, when it is set. Source: sshd_config(5), AuthenticationMethods.
        also: The authentication method that asks for the code.
        shell: The command line that receives a command as its last argument.
        sessions: How many commands a connection allows at once: sshd's own limit, unless a test sets another.
    """

    def __init__(self, key=None, accepts=None, *, forwards=True):
        self.keys = [key or paramiko.ECDSAKey.generate()]
        self.accepts = accepts
        self.forwards = forwards
        self.sessions = 10
        self.code = None
        self.methods = "publickey"
        self.also = "keyboard-interactive"
        self.shell = ("sh", "-c")
        self.subsystems = {}
        self.refuses = False
        self.after_service_request = "accept"
        self.silent = threading.Event()
        self.ended = threading.Event()
        self.transports = []
        self.offered = []
        self.commands = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]

    @property
    def known(self):
        return "".join(f"[127.0.0.1]:{self.port} {k.get_name()} {k.get_base64()}\n" for k in self.keys)

    def __enter__(self):
        threading.Thread(target=self._serve, daemon=True).start()
        return self

    def __exit__(self, *raised):
        self.ended.set()
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.cut()

    def cut(self):
        """Close all current connections; later ones are not affected."""
        for transport in tuple(self.transports):
            transport.close()
            transport.join(5)

    def _serve(self):
        with contextlib.suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                threading.Thread(target=self._greet, args=(connection,), daemon=True).start()

    def _greet(self, connection):
        transport = _StrictTransport(connection)
        transport.after_service_request = self.after_service_request
        for key in self.keys:
            transport.add_server_key(key)
        self.transports.append(transport)
        with contextlib.suppress(paramiko.SSHException, EOFError, OSError):
            transport.start_server(event=threading.Event(), server=_Session(self, transport))


class _StrictTransport(paramiko.Transport):
    """Disconnects after a second service request, or if the client does not understand a message.

    Source: golang.org/x/crypto/ssh, `serverAuthenticate`.
    """

    def __init__(self, connection):
        super().__init__(connection)
        self._handler_table[MSG_SERVICE_REQUEST] = self._request_service
        self._handler_table[MSG_UNIMPLEMENTED] = lambda _: self.close()

    def _request_service(self, message):
        if self.after_service_request == "disconnect":
            raise EOFError
        if self.after_service_request == "banner":
            banner = paramiko.Message()
            banner.add_byte(cMSG_USERAUTH_BANNER)
            banner.add("Authorized use only", "en")
            self._send_message(banner)
        self.after_service_request = "disconnect"
        self.auth_handler._parse_service_request(message)


class _Session(paramiko.ServerInterface):
    def __init__(self, server, transport):
        self._server = server
        self._transport = transport
        self._has_shown_key = False

    def get_allowed_auths(self, username):
        return self._server.also if self._has_shown_key else self._server.methods

    def check_auth_publickey(self, username, key):
        self._server.offered.append(key.asbytes())
        known = self._server.accepts
        if self._server.methods != "publickey" or (known is not None and key.asbytes() not in known):
            return paramiko.AUTH_FAILED
        self._has_shown_key = True
        return paramiko.AUTH_PARTIALLY_SUCCESSFUL if self._server.code else paramiko.AUTH_SUCCESSFUL

    def check_auth_password(self, username, password):
        return paramiko.AUTH_SUCCESSFUL if password == self._server.code else paramiko.AUTH_FAILED

    def check_auth_interactive(self, username, submethods):
        return paramiko.InteractiveQuery("", "Two factors", "Verification code: ")

    def check_auth_interactive_response(self, responses):
        return paramiko.AUTH_SUCCESSFUL if responses == [self._server.code] else paramiko.AUTH_FAILED

    def check_channel_request(self, kind, chanid):
        if kind != "session":
            return paramiko.OPEN_FAILED_UNKNOWN_CHANNEL_TYPE
        # As in sshd, a session counts until its command has exited and both sides have closed it.
        if sum(not channel.closed for channel in self._transport._channels.values()) >= self._server.sessions:
            return paramiko.OPEN_FAILED_CONNECT_FAILED
        return paramiko.OPEN_SUCCEEDED

    def check_channel_direct_tcpip_request(self, chanid, origin, destination):
        if not self._server.forwards:
            return paramiko.OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED
        try:
            far = socket.create_connection(destination, timeout=5)
        except OSError:
            return paramiko.OPEN_FAILED_CONNECT_FAILED
        threading.Thread(target=self._forward, args=(chanid, far), daemon=True).start()
        return paramiko.OPEN_SUCCEEDED

    def _forward(self, chanid, far):
        channel = next(c for c in iter(lambda: self._transport.accept(5), None) if c.get_id() == chanid)
        ways = ((channel.recv, far.sendall), (far.recv, channel.sendall))
        for receive, send in ways:
            threading.Thread(target=self._pipe, args=(receive, send, channel, far), daemon=True).start()

    def _pipe(self, receive, send, channel, far):
        with contextlib.suppress(Exception):  # the library raises anything when a connection is cut
            far.settimeout(None)
            while chunk := receive(65536):
                send(chunk)
        with contextlib.suppress(Exception):
            channel.close()
            far.shutdown(socket.SHUT_RDWR)
        far.close()

    def check_channel_subsystem_request(self, channel, name):
        if self._server.silent.is_set():
            self._server.ended.wait(5)
        if (program := self._server.subsystems.get(name)) is None:
            return False
        threading.Thread(target=_execute, args=(channel, ["sh", "-c", program]), daemon=True).start()
        return True

    def check_channel_exec_request(self, channel, command):
        if self._server.refuses:
            return False
        self._server.commands.append(command.decode())
        threading.Thread(target=_execute, args=(channel, [*self._server.shell, command]), daemon=True).start()
        return True


def _execute(channel, argv):
    with subprocess.Popen(
        argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0
    ) as process:
        threads = [
            threading.Thread(target=_carry, args=(lambda: os.read(process.stdout.fileno(), 65536), channel.sendall)),
            threading.Thread(
                target=_carry, args=(lambda: os.read(process.stderr.fileno(), 65536), channel.sendall_stderr)
            ),
        ]
        feeder = threading.Thread(target=_feed, args=(channel, process), daemon=True)
        for thread in [*threads, feeder]:
            thread.daemon = True
            thread.start()
        rc = process.wait()
        with contextlib.suppress(OSError, EOFError):
            channel.send_exit_status(rc)
        for thread in threads:
            thread.join()
        with contextlib.suppress(OSError, EOFError):  # the connection was cut in the meantime
            channel.close()


def _carry(receive, send):
    with contextlib.suppress(OSError, EOFError, ValueError):
        while chunk := receive():
            send(chunk)


def _feed(channel, process):
    with contextlib.suppress(OSError, EOFError, ValueError):
        while chunk := channel.recv(65536):
            process.stdin.write(chunk)
    with contextlib.suppress(OSError):
        process.stdin.close()

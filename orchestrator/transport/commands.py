"""Command lines for hosts, and the meaning of their exit statuses. Pure.

A mark is a random word that is printed before and after a command's output. `with_marks` joins the shell fragments
below into one script, in which `$0` is the mark and `$@` is the command.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from enum import StrEnum

from orchestrator.shell import script

#: English messages and UTF-8. Source: glibc falls back to C where C.UTF-8 is missing.
LOCALE = ("env", "LC_ALL=C.UTF-8", "LANGUAGE=")
#: Prints the boot ID. Source: kubelet, `nodestatus.MachineInfo`, and cadvisor, `boot_id_file`: the Node object has it.
_PRINT_BOOT_ID = "cat /proc/sys/kernel/random/boot_id 2> /dev/null"
#: From SIGTERM to SIGKILL.
KILL_AFTER_S = 5.0
#: How long the host may take to report that it killed a command. Then the connection counts as broken.
GRACE_S = 10.0


class Sudo(StrEnum):
    """How commands become root on a host."""

    NONE = "none"  # the user is root, or root is not needed
    PASSWORDLESS = "without a password"
    PASSWORD = "with a password"  # noqa: S105  not a secret


# If sudo asks for no password, the password arrives here as the first line, and must not reach the command. A shell
# reads a line byte by byte, so the rest stays for the command. Source: POSIX.1-2017, `read` and 2.6.
# `password_lines` sends the line START after the password, so this reads up to and including that line.
_SKIP_PASSWORD = 'IFS= read -r l; [ "$l" = START ] || IFS= read -r l; unset l; '  # noqa: S105
# sudo drops the proxies of a login, and Debian's reads no /etc/environment. Source: sudoers(5), env_reset; pam_env(8).
_PROXIES = (
    r"""[ ! -r /etc/environment ] || while IFS= read -r l || [ "$l" ]; do l=${l#export }; case "${l%%=*}" in """
    r"""http_proxy | https_proxy | no_proxy | HTTP_PROXY | HTTPS_PROXY | NO_PROXY) """
    r"""v=${l#*=}; v=${v#[\"\']}; v=${v%[\"\']}; export "${l%%=*}=$v";; esac; done < /etc/environment; unset l v; """
)
# Variables that change the output of tools, or the timeout of bash's `read`. Source: bash(1), grep(1), tar(1).
_UNSET = "unset TMOUT ENV BASH_ENV CDPATH GREP_OPTIONS POSIXLY_CORRECT TAR_OPTIONS; "
# sudo's secure_path and a user's PATH can lack the directories with the Kubernetes binaries.
# Source: kubernetes.io, "Installing kubeadm", without a package manager: /usr/local/bin, on Flatcar /opt/bin.
_PATH = 'PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin:/opt/bin"; export PATH; '
# macOS, where hooks can run, has no timeout(1). There, this process kills commands that take too long.
# `shift 7` drops what `with_timeout` puts before the command: the locale, and `timeout -k SECONDS SECONDS`.
_DROP_TIMEOUT_IF_MISSING = f'command -v timeout > /dev/null || {{ shift 7; set -- {" ".join(LOCALE)} "$@"; }}; '
# Runs the command between two marks on each stream. Each mark begins with \036, the ASCII record separator.
# The command is a child of this shell, which reports a signal as an exit status. sshd reports signals in another
# message.
_RUN_BETWEEN_MARKS = (
    r"""printf "\036%s[" "$0"; printf "\036%s[" "$0" >&2; "$@"; set -- "$?"; """
    r"""printf "\036%s]" "$0"; printf "\036%s]" "$0" >&2; exit "$1" """
)


# Reports the unexpected boot ID, which `with_marks` has put into `$b`.
# The mark on stdout shows that neither the login shell nor a container runtime failed.
_OTHER_BOOT = r"""echo "$0 boot $b" >&2; printf "\036%s[" "$0"; exit 1"""


def with_environment(argv: Sequence[str], variables: Mapping[str, str]) -> Sequence[str]:
    """Return a command that runs with these variables. They are arguments of `env`, so they must not be secret."""
    if not variables:
        return argv
    return ("env", *(f"{name}={value}" for name, value in variables.items()), *argv)


def with_timeout(argv: Sequence[str], *, timeout_s: float) -> tuple[str, ...]:
    """Return a command with its locale and its timeout, which the host enforces even if the connection breaks."""
    # Source: timeout(1), coreutils: kills the whole process group, and exits with 124, or 137 after SIGKILL. busybox
    # has only the short option, and exits with 143. uutils (Ubuntu 25.10) exits with 125 (timeout.rs,
    # `wait_or_kill_process`).
    return (*LOCALE, "timeout", "-k", f"{KILL_AFTER_S:g}", f"{max(0.1, timeout_s):.3f}", *argv)


def with_marks(
    argv: Sequence[str], *, timeout_s: float, mark: str, sudo: Sudo = Sudo.NONE, boot_id: str = ""
) -> tuple[str, ...]:
    """Return a command with its timeout and sudo, and with marks that separate its output from shell and sudo noise.

    With `boot_id`, a host with a different boot ID does not start the command. `find_other_boot` detects that.
    """
    # Source: sudo(8): `-k` with a command ignores cached credentials, so sudo always reads a password, from stdin by
    # `-S`, byte by byte; `-p ''` shows no prompt.
    limited = with_timeout(argv, timeout_s=timeout_s)
    code = _UNSET + _PATH + _DROP_TIMEOUT_IF_MISSING + _RUN_BETWEEN_MARKS
    if boot_id:
        code = f'b=$({_PRINT_BOOT_ID}); [ "$b" = {shlex.quote(boot_id)} ] || {{ {_OTHER_BOOT}; }}; unset b; {code}'
    match sudo:
        case Sudo.NONE:
            return ("sh", "-c", code, mark, *limited)
        case Sudo.PASSWORDLESS:
            return (*LOCALE, "sudo", "-n", "--", "sh", "-c", _PROXIES + code, mark, *limited)
        case Sudo.PASSWORD:
            ask = (*LOCALE, "sudo", "-k", "-S", "-p", "", "--")
            return (*ask, "sh", "-c", _SKIP_PASSWORD + _PROXIES + code, mark, *limited)


def find_other_boot(message: str, mark: str) -> str | None:
    """Return the boot ID of a host that did not start a command of `with_marks` for that reason, else None."""
    match = re.search(f"{mark} boot (.*)", message)
    return match[1] if match else None


def marks(mark: str) -> tuple[bytes, bytes]:
    """Return what `with_marks` prints before and after the output, on both streams."""
    return f"\x1e{mark}[".encode(), f"\x1e{mark}]".encode()


def password_lines(password: str) -> bytes:
    """Return what precedes the command's standard input with Sudo.PASSWORD."""
    return f"{password}\nSTART\n".encode()


def timed_out(rc: int, took_s: float, timeout_s: float) -> bool:
    """Return whether the timeout of `with_timeout` killed the command."""
    # The command itself may exit with one of the statuses of timeout(1), so the time has to match too.
    by_sigterm = rc in (124, 125, 143) and took_s >= timeout_s
    by_sigkill = rc == 137 and took_s >= timeout_s + KILL_AFTER_S
    return by_sigterm or by_sigkill


# Every sh has `printf` built in. Source: POSIX.1-2017, printf: `%b` reads \0 and three octal digits.
_DECODE = 'eval "$(printf %b "$1")"'
_SAFE = frozenset(map(chr, range(0x20, 0x7F))) - frozenset("'!\\")


def line(argv: Sequence[str]) -> str:
    """Return a command as one line that every login shell reads in the same way."""
    # Source: RFC 4254 section 6.5: `exec` carries one string; OpenSSH runs it as `$SHELL -c STRING`. Between single
    # quotes, fish reads backslashes before quotes and backslashes, csh reads `!`, and ends at the end of a line.
    code = "".join(char if char in _SAFE else _octal_escape(char) for char in shlex.join(argv))
    return f"sh -c '{_DECODE}' sh '{code}'"


def _octal_escape(char: str) -> str:
    return "".join(f"\\0{byte:03o}" for byte in char.encode())


#: Exit statuses of the commands below.
MISSING = 66
DAMAGED = 74
IS_DIRECTORY = 73


def read_file(path: str) -> tuple[str, ...]:
    """Return the command that prints a file. It exits with MISSING if the file does not exist."""
    return ("sh", "-c", f'[ -e "$1" ] || exit {MISSING}; exec cat -- "$1"', "sh", path)


def hash_file(path: str) -> tuple[str, ...]:
    """Return the command that prints the SHA-256 of a file. It exits with MISSING if the file does not exist."""
    return ("sh", "-c", f'[ -e "$1" ] || exit {MISSING}; sha256sum < "$1"', "sh", path)


def write_file(path: str, *, mode: int, owner: str, sha256: str) -> tuple[str, ...]:
    """Return the command that writes its standard input to a file. It exits with DAMAGED if the SHA-256 is wrong."""
    # Source: sync(1), coreutils 8.24 and later: `-d` syncs the named files. Without it, uutils' sync flushes every file
    # system, and waits for a network mount whose server is down. mktemp(1): creates the file with mode 0600.
    return ("sh", "-c", script(__file__, "write_file.sh"), "sh", path, f"{mode:04o}", owner, sha256)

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


# stdin has the password, the line START, and then the real input. sudo may or may not consume the password, so this
# discards one or two lines, up to and including START.
# A shell reads a line byte by byte, so the rest stays for the command. Source: POSIX.1-2017, `read` and 2.6.
_SKIP_PASSWORD = 'IFS= read -r l; [ "$l" = START ] || IFS= read -r l; unset l; '  # noqa: S105
# Exports the proxy variables in /etc/environment. sudo drops those of the login, and on Debian it does not read that
# file again. Source: sudoers(5), env_reset; pam_env(8).
_EXPORT_PROXIES = (
    "[ ! -r /etc/environment ] || "
    'while IFS= read -r l || [ "$l" ]; do '  # each line, even a last one without a newline
    "l=${l#export }; "  # leaves NAME=VALUE
    'case "${l%%=*}" in '  # NAME
    "http_proxy | https_proxy | no_proxy | HTTP_PROXY | HTTPS_PROXY | NO_PROXY) "
    "v=${l#*=}; "  # VALUE
    r"""v=${v#[\"\']}; v=${v%[\"\']}; """  # without its opening and closing quote
    'export "${l%%=*}=$v";; '
    "esac; "
    "done < /etc/environment; "
    "unset l v; "
)
# Variables that change the output of tools, or the timeout of bash's `read`. Source: bash(1), grep(1), tar(1).
_UNSET = "unset TMOUT ENV BASH_ENV CDPATH GREP_OPTIONS POSIXLY_CORRECT TAR_OPTIONS; "
# sudo's secure_path and a user's PATH can lack the directories with the Kubernetes binaries.
# Source: kubernetes.io, "Installing kubeadm", without a package manager: /usr/local/bin, on Flatcar /opt/bin.
_PATH = 'PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin:/opt/bin"; export PATH; '
# macOS, where hooks can run, has no timeout(1). There, this process kills commands that take too long.
# This rewrites `$@` from `LOCALE timeout -k SECONDS SECONDS COMMAND` to `LOCALE COMMAND`.
_TIMEOUT_PREFIX_WORDS = len((*LOCALE, "timeout", "-k", "SECONDS", "SECONDS"))  # what `with_timeout` adds
_DROP_TIMEOUT = f'shift {_TIMEOUT_PREFIX_WORDS}; set -- {" ".join(LOCALE)} "$@"; '
_DROP_TIMEOUT_IF_MISSING = "command -v timeout > /dev/null || { " + _DROP_TIMEOUT + "}; "
# Runs the command between two marks on each stream. Each mark begins with \036, the ASCII record separator.
# The command is a child of this shell, which turns death by a signal into an exit status. Otherwise sshd would send
# `exit-signal` instead of `exit-status`.
_RUN_BETWEEN_MARKS = (
    r'printf "\036%s[" "$0"; printf "\036%s[" "$0" >&2; '
    '"$@"; '
    'set -- "$?"; '  # saves the exit status in $1
    r'printf "\036%s]" "$0"; printf "\036%s]" "$0" >&2; '
    'exit "$1" '
)


def _boot_id_guard(boot_id: str) -> str:
    """Return a fragment that exits if the host has another boot ID, and reports that ID for `find_other_boot`."""
    report = 'echo "$0 boot $b" >&2'
    print_mark = r'printf "\036%s[" "$0"'  # sets `CommandOutput.began`, so this is not reported as a failed start
    is_expected = f'[ "$b" = {shlex.quote(boot_id)} ]'
    abort = "{ " + f"{report}; {print_mark}; exit 1; " + "}"
    return f"b=$({_PRINT_BOOT_ID}); {is_expected} || {abort}; unset b; "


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
    limited = with_timeout(argv, timeout_s=timeout_s)
    code = _UNSET + _PATH + _DROP_TIMEOUT_IF_MISSING + _RUN_BETWEEN_MARKS
    if boot_id:
        code = _boot_id_guard(boot_id) + code
    match sudo:
        case Sudo.NONE:
            return ("sh", "-c", code, mark, *limited)
        case Sudo.PASSWORDLESS:
            return (*LOCALE, "sudo", "-n", "--", "sh", "-c", _EXPORT_PROXIES + code, mark, *limited)
        case Sudo.PASSWORD:
            # Source: sudo(8): `-k` with a command ignores cached credentials, so sudo always reads a password.
            # `-S` reads it from stdin, byte by byte, and `-p ''` shows no prompt.
            ask = (*LOCALE, "sudo", "-k", "-S", "-p", "", "--")
            return (*ask, "sh", "-c", _SKIP_PASSWORD + _EXPORT_PROXIES + code, mark, *limited)


def find_other_boot(message: str, mark: str) -> str | None:
    """Return the host's actual boot ID if the boot ID check stopped the command, or else None."""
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


def login_shell_line(argv: Sequence[str]) -> str:
    """Return a command as one line that every login shell reads in the same way.

    Unsafe characters are sent as octal escapes, which `sh` decodes on the host.
    """
    # Source: RFC 4254 section 6.5: `exec` carries one string; OpenSSH runs it as `$SHELL -c STRING`. Even between
    # single quotes, fish interprets backslashes, and csh expands `!` and rejects newlines.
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

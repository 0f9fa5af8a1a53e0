"""Ask OpenSSH for the settings of a host: `ssh -G`, or paramiko's parser if there is no ssh program.

Source: ssh(1) and ssh_config(5), OpenSSH 6.8 to 10.
"""

from __future__ import annotations

import contextlib
import getpass
import os
import pwd
import re
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

lazy import paramiko.config

from orchestrator.errors import BadUsage
from orchestrator.local import child_process
from orchestrator.local.paths import exists, is_file
from orchestrator.messages.text import printable_text

USER_FILE = Path("~/.ssh/config")
SYSTEM_FILE = Path("/etc/ssh/ssh_config")
#: Timeout of `ssh -G`, which can run the commands of `Match exec`, and look up canonical names.
SETTINGS_S = 30.0
#: ssh's defaults, for paramiko's parser. Source: ssh_config(5).
_DEFAULTS = {
    "identityfile": ("~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519"),
    "userknownhostsfile": ("~/.ssh/known_hosts ~/.ssh/known_hosts2",),
    "globalknownhostsfile": ("/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2",),
}

# ProxyCommand passes names to a shell. Source: CVE-2023-51385, after which OpenSSH refuses shell characters in names.
VALID_HOST_NAME = re.compile(r"[A-Za-z0-9_:%.\[\]-]+")
_HOST_LINE = re.compile(r"^[ \t]*host[ \t=]+(.+)", re.IGNORECASE | re.MULTILINE)

# Messages of `ssh -vvv` about blocks. Source: readconf.c, `process_config_line_depth` and `match_cfg_line`, since 6.5.
#: Such as `config line 1: Applying options for cp-*`.
_HOST_BLOCK_APPLIES = re.compile(r"line \d+: Applying options for (?P<patterns>.*)")
_HOST_BLOCK_EXCLUDES = re.compile(r"line \d+: Skipping Host block because of negated match")
#: A Match block is logged as its line, followed by the result of each criterion:
#:     checking match for 'host node-*,cp-1' host cp-1 originally cp-1
#:     config line 3: matched 'host "cp-1"'
_MATCH_LINE = re.compile(r"checking match for '(?P<criteria>.*)", re.IGNORECASE)
_HOST_CRITERION = re.compile(r"""\bhost[\s=]+"?(?P<patterns>[^"'\s]+)""", re.IGNORECASE)
_MATCH_RESULT = re.compile(r"line \d+: (?P<failed>not )?matched '(?P<negated>!)?(?:original)?host\b", re.IGNORECASE)
#: Debug messages, the version, and the count of bad options.
_NOT_AN_ERROR = re.compile(r"debug\d: |OpenSSH_|.*: terminating, ")


@dataclass(frozen=True, slots=True)
class SshSettings:
    """The settings of a host, by keywords in lower case."""

    name: str  # what ssh was asked for
    values: Mapping[str, Sequence[str]]
    has_own_block: bool  # a Host or Match line is for this name, not for all hosts

    def all(self, key: str) -> tuple[str, ...]:
        """Return all values of a keyword. Source: ssh_config(5): `none` means no value."""
        return tuple(value for value in self.values.get(key, ()) if value.lower() != "none")

    def one(self, key: str) -> str:
        return next(iter(self.all(key)), "")

    def yes(self, key: str) -> bool:
        return self.one(key).lower() in ("yes", "true")


def on_stderr(text: str) -> None:
    """Write a line to stderr."""
    sys.stderr.write(f"{printable_text(text)}\n")


@dataclass(eq=False, repr=False)
class SettingsReader:
    """Reads the settings of hosts. Thread-safe. `log` is called once if there is no ssh program."""

    user_file: Path
    system_file: Path | None
    program: str
    log: Callable[[str], None]

    def __post_init__(self) -> None:
        self._logged = False
        self._mutex = threading.Lock()

    def read(self, name: str, user: str, port: int) -> SshSettings:
        """Return the settings of a host. `user` and `port` override the files, unless they are "" and 0."""
        if not VALID_HOST_NAME.fullmatch(name) or name.startswith("-"):
            raise BadUsage(f'invalid host name "{name}"', remedy="fix the name in the command, or in ~/.ssh/config")
        overrides: list[str] = []
        if user:
            overrides += ["-l", user]
        if port:
            overrides += ["-p", str(port)]
        try:
            with self._file_options() as files:
                # `-G` prints the settings. Only the debug messages of `-vvv` show which blocks they came from.
                done = child_process.run(
                    [self.program, "-T", "-vvv", "-G", *files, *overrides, "--", name],
                    stdin=subprocess.DEVNULL,
                    capture_output=True,
                    encoding="utf-8",
                    errors="surrogateescape",
                    timeout=SETTINGS_S,
                    start_new_session=True,  # Ctrl-C is for this process
                )
        except FileNotFoundError, PermissionError:
            return self._read_without_ssh(name, user, port, f"{self.program} is not installed")
        except subprocess.TimeoutExpired as err:
            raise BadUsage(
                f"`ssh -G {name}` timed out after {SETTINGS_S:.0f}s",
                remedy="check Match exec and CanonicalizeHostname in ~/.ssh/config",
            ) from err
        messages = done.stderr.splitlines()
        if done.returncode == 0:
            return SshSettings(name, _parse_settings(done.stdout), _has_own_block(messages))
        if any(line.startswith("No user exists for uid") for line in messages):
            return self._read_without_ssh(name, user, port, f"ssh needs an account with a name ({messages[-1]})")
        why = [line for line in messages if line and not _NOT_AN_ERROR.match(line)]
        raise BadUsage(
            f"invalid SSH settings: {'; '.join(why) or f'exit status {done.returncode}'}",
            remedy=f"fix the setting, then check it with `ssh -G {name}`",
        )

    @contextlib.contextmanager
    def _file_options(self) -> Iterator[list[str]]:
        """Yield the options that make ssh read `user_file` and `system_file`.

        ssh ignores $HOME, so it only finds the user's file by itself if $HOME is the account's home directory.
        """
        user_file = self.user_file.expanduser().absolute()
        uses_default_files = self.user_file == USER_FILE and self.system_file == SYSTEM_FILE
        if self.system_file is None:
            yield ["-F", str(user_file) if exists(user_file) else os.devnull]
        elif uses_default_files and account_home() == Path.home():
            yield []  # ssh reads these files by default
        else:
            # `-F` accepts one file, and makes ssh ignore the system's, so include both from a third.
            with tempfile.NamedTemporaryFile("w", prefix="ssh_config.") as combined:
                combined.write(f'Include "{user_file}"\nInclude "{self.system_file.absolute()}"\n')
                combined.flush()
                yield ["-F", combined.name]

    def _read_without_ssh(self, name: str, user: str, port: int, why: str) -> SshSettings:
        with self._mutex:
            if not self._logged:
                self.log(f"{why}: reading ~/.ssh/config with a simpler parser, which may miss some settings")
            self._logged = True
        if not (account := local_user()):
            raise BadUsage(
                f"this account (uid {os.getuid()}) has no name, but ssh needs one",
                remedy="export LOGNAME=NAME, or add the account to /etc/passwd",
            )
        config = paramiko.config.SSHConfig()
        patterns: list[str] = []
        try:
            for path in (self.user_file.expanduser(), self.system_file):
                if path is not None and is_file(path):
                    text = path.read_text(encoding="utf-8-sig")
                    config.parse(text.splitlines(keepends=True))
                    patterns += _host_patterns(text)
            settings = config.lookup(name)
        except Exception as err:  # the library raises whatever its parser does
            raise BadUsage(
                f"{self.user_file}: {str(err) or type(err).__name__}",
                remedy="install the OpenSSH client, which can read it",
            ) from err
        values: dict[str, Sequence[str]] = {**_DEFAULTS, "user": (account,)}
        for keyword, value in settings.items():
            values[keyword] = tuple(value) if isinstance(value, list) else (str(value),)
        if user:
            values["user"] = (user,)
        if port:
            values["port"] = (str(port),)
        specific_patterns = [pattern for pattern in patterns if not _is_only_wildcards(pattern)]
        has_own_block = any(fnmatch(name, pattern) for pattern in specific_patterns)
        return SshSettings(name, values, has_own_block)


def _parse_settings(output: str) -> dict[str, list[str]]:
    """Parse the `KEYWORD VALUE` lines of `ssh -G`. A keyword can occur several times."""
    values: dict[str, list[str]] = {}
    for line in output.splitlines():
        keyword, _, value = line.partition(" ")
        values.setdefault(keyword.lower(), []).append(value)
    return values


def _host_patterns(text: str) -> list[str]:
    """Return the patterns in a config file's Host lines, without quotes and `!`."""
    # A regex finds them, because `SSHConfig.get_hostnames` fails if there is a Match line. Source: paramiko 5.1.
    return [word.strip('"!') for words in _HOST_LINE.findall(text) for word in words.split()]


def _has_own_block(debug_lines: Sequence[str]) -> bool:
    """Return whether the output of `ssh -vvv` shows a Host or Match line that singles out the requested name.

    A block for all hosts does not count, unless it explicitly excludes this name.
    """
    if any(_is_own_host_block(line) for line in debug_lines):
        return True
    return any(criterion.singles_out_name for criterion in _host_criteria(debug_lines))


def _is_own_host_block(debug_line: str) -> bool:
    if applied := _HOST_BLOCK_APPLIES.search(debug_line):
        return not _is_only_wildcards(applied["patterns"])
    return bool(_HOST_BLOCK_EXCLUDES.search(debug_line))


@dataclass(frozen=True, slots=True)
class _HostCriterion:
    """The `host` criterion of a Match line, as ssh evaluated it for the requested name."""

    patterns: Sequence[str]
    name_fits: bool

    @property
    def singles_out_name(self) -> bool:
        is_for_all_hosts = any(_is_only_wildcards(pattern) for pattern in self.patterns)
        if is_for_all_hosts:
            return not self.name_fits  # `Match host *,!cp-1`
        return self.name_fits  # `Match host cp-1`


def _host_criteria(debug_lines: Sequence[str]) -> Iterator[_HostCriterion]:
    """Pair each result with the patterns of the Match line before it."""
    patterns: list[str] = []
    for line in debug_lines:
        if match_line := _MATCH_LINE.search(line):
            patterns = _patterns_of_host_criterion(match_line["criteria"])
        if result := _MATCH_RESULT.search(line):
            yield _HostCriterion(patterns, _name_fits_patterns(result))


def _patterns_of_host_criterion(criteria: str) -> list[str]:
    """Return `a` and `b` for `host a,b user root`. Without `host`, a Match line is for all hosts."""
    criterion = _HOST_CRITERION.search(criteria)
    return criterion["patterns"].split(",") if criterion else ["*"]


def _name_fits_patterns(result: re.Match[str]) -> bool:
    if result["negated"]:  # `!host PATTERNS` fails for the names that fit
        return bool(result["failed"])
    return not result["failed"]


def _is_only_wildcards(pattern: str) -> bool:
    return not pattern.strip("*?")


def account_home() -> Path:
    """Return the directory that ssh uses for `~`: the account's, or $HOME if the account has none."""
    with contextlib.suppress(KeyError):
        if (home := pwd.getpwuid(os.getuid()).pw_dir) not in ("", "/"):
            return Path(home)
    return Path.home()


def local_user() -> str:
    """Return the user of this process; "" if the account has no name."""
    try:
        return getpass.getuser()
    except OSError:
        return ""

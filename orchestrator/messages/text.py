"""Text helpers for all packages."""

from __future__ import annotations

import codecs
import re
import textwrap
from collections.abc import Sequence
from itertools import pairwise

#: Byte-order marks. The UTF-32 mark comes first, because it begins with the UTF-16 one. Source: Unicode 15, 23.8.
_MARKS = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)

#: How many names a line lists before it counts the rest.
MAX_NAMES = 5

#: Source: ECMA-48, 5.4, control sequences, such as colors.
COLORS = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")
#: C0 and C1 controls, overrides of the writing direction, and what XML 1.0 (2.2, "Char") forbids besides those.
_CONTROLS = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff\ufffe\uffff]")
_PASSWORD = re.compile(
    r"""(?!://[^/@:\s]*@[^/@:\s]*:\d+["',])"""  # not `://USER@HOST:PORT` in a list
    r"(://[^/:\s]*:)"  # `://USER:`, where the user may be an email address
    r"[^/@\s]*@"
    r"""(?:[^/\s"',]*@)?"""  # the rest of a password that contains `@`, but not the next item of a list
)
#: What is shown instead of a secret.
MASK = "***"
#: An option whose value is a user's command, or the same for a step of a playbook: `--var step2.before-node=…`.
_HOOK_OPTION = r"(?:--|(?:--var=|-e)?\w+\.)(?:(?:before|after)[-_]node|(?:create|destroy)[-_]machine)"


def without_passwords(text: str) -> str:
    """Replace the passwords in URLs by `***`."""
    return _PASSWORD.sub(r"\1***@", text)


def without_secrets(words: Sequence[str]) -> list[str]:
    """Return the words of one of our command lines without passwords, and without hooks, which may contain a token."""
    shown = []
    for previous, word in pairwise(["", *words]):
        if re.fullmatch(_HOOK_OPTION, previous):
            shown.append(MASK)
        elif option := re.match(f"{_HOOK_OPTION}=", word):
            shown.append(option[0] + MASK)
        else:
            shown.append(without_passwords(word))
    return shown


_CODE_IN_BACKTICKS = r"`[^`]*`"
#: Matches the command in `hint: sudo kubectl get pods`, but nothing in `kubectl is missing, so install it.`
_COMMAND = (
    r"(?:^ *|(?<=: ) *)"  # at the start of the line, or after a colon
    r"(?:KUBECONFIG=.+? |sudo )?(?:kubectl|orchestrator) "
    r"(?![^`]*(?:\. [A-Z]|[a-z]\.$|, [a-z]))"  # without the periods and commas of a sentence
    r"[^`]*$"  # up to the end of the line
)
_UNBREAKABLE = re.compile(f"{_CODE_IN_BACKTICKS}|{_COMMAND}")
_NO_BREAK = "\N{NO-BREAK SPACE}"


def wrap(text: str, width: int, indent: int = 0) -> list[str]:
    """Break a line between words, but never within a command. The lines after the first are indented."""
    joined = _UNBREAKABLE.sub(lambda match: match[0].replace(" ", _NO_BREAK), text)
    lines = textwrap.wrap(joined, width, subsequent_indent=" " * indent, break_long_words=False, break_on_hyphens=False)
    return [line.replace(_NO_BREAK, " ") for line in lines]


def paragraphs(*groups: Sequence[str]) -> str:
    """Join groups of lines with a blank line between them. Groups without any text are left out."""
    return "\n\n".join("\n".join(lines).strip("\n") for lines in groups if any(lines))


def names(items: Sequence[str], max_names: int = MAX_NAMES, count: int | None = None) -> str:
    """Join the first `max_names` items, and add how many more there are.

    `count` is how many there are, if `items` has only the first ones.
    """
    omitted = (len(items) if count is None else count) - len(items[:max_names])
    return ", ".join(items[:max_names]) + (f" and {omitted} more" if omitted > 0 else "")


#: Boilerplate that precedes the cause in a controller's message.
_PREAMBLE = re.compile(
    r"^(Error creating: |[Cc]reate Pod \S+ in StatefulSet \S+ failed error: |Internal error occurred: "
    r'|\(combined from similar events\): |pods "[^"]*" is forbidden: )+'
)
#: Source: kube-scheduler, `framework/types.go`, FitError: the reasons are sorted alphabetically.
_SCHEDULER = re.compile(r"^0/\d+ nodes are available: (.+?)\.?( no new claims to deallocate,)?( preemption: .*)?$")
#: The scheduler's reasons for nodes that are meant to accept no pods.
_CORDON_OR_TAINT = ("were unschedulable", "had untolerated taint")


def without_preamble(message: str) -> str:
    """Return the cause in a Kubernetes message, on one line."""
    return _PREAMBLE.sub("", " ".join(message.split()))


def shorten(message: str, max_length: int) -> str:
    """Shorten a Kubernetes message to `max_length` characters, keeping the cause."""
    text = without_preamble(message)
    if scheduler_message := _SCHEDULER.match(text):
        reasons = scheduler_message[1].split(", ")
        return _shorten_scheduler_reasons(reasons, max_length)
    return _shorten_error_chain(text, max_length)


def _shorten_scheduler_reasons(reasons: Sequence[str], max_length: int) -> str:
    """Keep as many whole reasons as fit, with cordons and taints last: `2 Insufficient cpu …`."""
    text = ", ".join(sorted(reasons, key=_is_cordon_or_taint))
    if len(text) <= max_length:
        return text
    if whole_reasons := _cut_at(", ", text, max_length - len("…")):
        return f"{whole_reasons} …"
    return _shorten_error_chain(text, max_length)  # not even the first reason fits


def _shorten_error_chain(text: str, max_length: int) -> str:
    """Keep the beginning and the last link of `A: B: C`, as in `failed calling webhook … connection refused`."""
    if len(text) <= max_length:
        return text
    _, _, root_cause = text.rpartition(": ")
    # Keep only the beginning if the last link has `key=value` details, or would take most of the room.
    if "=" in root_cause or len(root_cause) > max_length // 2:
        root_cause = ""
    ending = f"… {root_cause}"
    beginning = _cut_at(" ", text, max_length - len(ending)).rstrip(":,")
    return f"{beginning} {ending}".rstrip()


def _cut_at(separator: str, text: str, max_length: int) -> str:
    """Return the text before the last separator within `max_length` characters; "" if there is none."""
    before, _, _ = text[:max_length].rpartition(separator)
    return before


def _is_cordon_or_taint(reason: str) -> bool:
    return any(phrase in reason for phrase in _CORDON_OR_TAINT)


def elapsed(seconds: float) -> str:
    """Return a duration in the syntax of the command line, such as `41s`, `5m43s`, `9m` or `2h5m`."""
    minutes, rest = divmod(round(max(0.0, seconds)), 60)
    hours, minutes = divmod(minutes, 60)
    parts = ((hours, "h"), (minutes, "m")) if hours else ((minutes, "m"), (rest, "s"))
    return "".join(f"{number}{unit}" for number, unit in parts if number) or "0s"


def size(size_bytes: float) -> str:
    """Return a size such as `1.5 GB`, `200 MB` or `72 kB`."""
    if size_bytes >= 1e9:
        return f"{size_bytes / 1e9:.1f} GB"
    return f"{size_bytes / 1e6:.0f} MB" if size_bytes >= 1e6 else f"{size_bytes / 1e3:.0f} kB"


def printable_text(text: str) -> str:
    """Return text without colors, and with U+FFFD in place of other control characters. Newlines and tabs stay."""
    lines = COLORS.sub("", text).replace("\r\n", "\n").replace("\r", "\n")
    return _CONTROLS.sub("\ufffd", lines)


def printable_line(text: str) -> str:
    """Return a program's output as one line, without colors, control characters and passwords in URLs."""
    words = COLORS.sub("", without_passwords(text)).split()
    return "".join(filter(str.isprintable, " ".join(words)))


def decode_text(content: bytes) -> str:
    """Decode a text file: by its byte-order mark, else as UTF-8 or UTF-16.

    Raise UnicodeDecodeError if the file has another encoding.
    """
    for mark, encoding in _MARKS:
        if content.startswith(mark):
            return content.decode(encoding)
    # UTF-16 without a mark: one of the two bytes of an ASCII character is zero.
    if content[:1] == b"\0":
        return content.decode("utf-16-be")
    if content[1:2] == b"\0":
        return content.decode("utf-16-le")
    return content.decode("utf-8-sig")


def bare_node_name(text: str) -> str:
    """Remove the prefix from `node/NAME` or `nodes/NAME`, which kubectl prints and accepts."""
    return text.removeprefix("node/").removeprefix("nodes/")

"""Split a shell script into tokens and here-documents, and track the quoting around them.

`shell_variables` needs this to rewrite each `${NAME}` of a playbook to suit its quoting. It is not a full parser: all
syntax that does not affect quoting is read as ordinary text.

Source: the Bash manual, "Here Documents".
"""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass

_COMMAND_START = r"(?:^|(?<=[\n;&|(]))[ \t]*"
_WORD_START = r"(?:^|(?<=[\s;&|(]))"
_WORD_END = r"(?=[\s;&|)]|\Z)"

# What is special even in double quotes.
_REFERENCE = r"(?P<reference>\$\{\s*\w+\s*\})"  # ${NAME}
_ESCAPED_CHARACTER = r"\\."
_SUBSTITUTION_START = r"\$\(\(?"  # `$(` or `$((`
_EXPANSIONS = f"{_REFERENCE}|{_ESCAPED_CHARACTER}|{_SUBSTITUTION_START}"
_EXPANSION_OR_CHARACTER = re.compile(rf"{_EXPANSIONS}|.", re.DOTALL)

# A script for another shell, as in `/usr/bin/bash -e -xc 'echo hello'`.
_SHELL_PROGRAM = r"(?:/usr)?(?:/bin/)?(?:ba|da)?sh"
_FLAGS_ENDING_IN_C = r"(?:[ ]+-\w+)*[ ]+-\w*c[ ]+"
_INNER_SHELL = rf"(?P<shell>{_COMMAND_START}{_SHELL_PROGRAM}{_FLAGS_ENDING_IN_C})'(?P<script>[^']*)'{_WORD_END}"

# `<<` or `<<-`, followed by `EOF`, `'EOF'`, `"EOF"` or `\EOF`.
_SINGLE_QUOTED = r"'[^']*'"
_DOUBLE_QUOTED = r'"[^"\\]*"'
_WORD_CHARACTER = r"""[^\s;&|<>()'"\\]"""
_DELIMITER = f"(?:{_SINGLE_QUOTED}|{_DOUBLE_QUOTED}|{_ESCAPED_CHARACTER}|{_WORD_CHARACTER})+"
_HERE_DOCUMENT_OPENING = rf"(?P<redirection><<-?)[ \t]*(?P<delimiter>{_DELIMITER})"

#: The outermost named group, which a match reports as `lastgroup`, is the kind of token.
_CODE_TOKEN = re.compile(
    rf"""{_EXPANSIONS}
    | (?P<inner_shell>{_INNER_SHELL})              # sh -c 'echo hello'
    | (?P<single_quoted>{_SINGLE_QUOTED})          # 'hello'
    | <<<                                          # a here-string
    | (?P<here_document>{_HERE_DOCUMENT_OPENING})  # <<EOF
    | (?P<case>case(?=\s[^\n]{{1,200}}\sin\b))     # the first word of: case $x in
    | \w+ | .""",
    re.DOTALL | re.VERBOSE,
)
#: `#` only starts a comment at the beginning of a word.
_COMMENT = re.compile(rf"{_WORD_START}#[^\n]*")
HERE_DOCUMENT = "<<"
_ARITHMETIC = "$(("
#: Each token that opens a nested construct, and the one that closes it.
#: `case` is one, so that the `)` after its patterns does not close an enclosing `$(`.
_CLOSING = {'"': '"', "`": "`", "(": ")", "$(": ")", _ARITHMETIC: ")", "case": "esac"}


@dataclass(frozen=True, slots=True)
class HereDocument:
    """A `<<EOF` redirection with its lines."""

    redirection: str  # `<<` or `<<-`
    opening: str  # such as `<<EOF`
    body: str
    closing_line: str  # "" if the script ends without one
    is_quoted: bool  # as in `<<'EOF'`: the shell expands nothing in the body


class ShellScanner:
    """Reads a script token by token, and tracks the open quotes, substitutions and parentheses."""

    def __init__(self, text: str, inside: str) -> None:
        """`inside` is the construct that encloses the whole text, such as `HERE_DOCUMENT` for the body of one."""
        self._text = text
        self._position = 0
        self._nesting = [inside]  # the opening token of each open construct, innermost last

    @property
    def at_end(self) -> bool:
        """Whether the whole script has been read."""
        return self._position >= len(self._text)

    @property
    def in_quotes(self) -> bool:
        """Whether the position is in double quotes, or in a here-document that expands variables."""
        return self._nesting[-1] in ('"', HERE_DOCUMENT)

    @property
    def in_code(self) -> bool:
        """Whether `#`, `'` and `<<` are shell syntax here. In quotes they are text; in arithmetic, `<<` is a shift."""
        # Parentheses do not change the syntax: `$(( (1 << 2) * 3 ))` is arithmetic throughout.
        innermost = next(construct for construct in reversed(self._nesting) if construct != "(")
        return not self.in_quotes and innermost != _ARITHMETIC

    def read_token(self, *, allow_comments: bool) -> re.Match[str]:
        """Read the next token. Its `lastgroup` is its kind, such as `reference`; None for ordinary text."""
        if not self.in_code:
            pattern = _EXPANSION_OR_CHARACTER
        elif allow_comments and _COMMENT.match(self._text, self._position):
            pattern = _COMMENT
        else:
            pattern = _CODE_TOKEN
        token = pattern.match(self._text, self._position)
        assert token is not None  # noqa: S101  both token patterns match any character
        self._position = token.end()
        return token

    def update_nesting(self, token: re.Match[str]) -> None:
        """Enter the construct that the token opens, or leave the one that it closes."""
        word = token.group()
        opens_substitution = word in ("`", "$(")
        opens_quote_or_group = word in ('"', "(") and not self.in_quotes
        if word == _CLOSING.get(self._nesting[-1]):
            self._nesting.pop()
        elif word == _ARITHMETIC:
            self._nesting += ["(", _ARITHMETIC]  # two levels, because `))` is read as two tokens
        elif opens_substitution or opens_quote_or_group or token.lastgroup == "case":
            self._nesting.append(word)

    def read_here_document(self, opening: re.Match[str]) -> HereDocument:
        """Read the lines that belong to an earlier `<<EOF` token."""
        delimiter = "".join(shlex.split(opening["delimiter"]))  # without its quotes
        tabs = "\t*" if opening["redirection"] == "<<-" else ""
        closing_pattern = re.compile(rf"^{tabs}{re.escape(delimiter)}$\n?|\Z", re.MULTILINE)
        closing = closing_pattern.search(self._text, self._position)
        assert closing is not None  # noqa: S101  the end of the text matches
        body = self._text[self._position : closing.start()]
        self._position = closing.end()
        return HereDocument(
            redirection=opening["redirection"],
            opening=opening.group(),
            body=body,
            closing_line=closing.group(),
            is_quoted=delimiter != opening["delimiter"],
        )

"""Make the shell fill in a playbook's `${NAME}` from its environment, so that a value is never read as code.

In a flag's value, `${NAME}` works everywhere, even between single quotes and in a quoted here-document, where a shell
expands nothing. So the quoting around it is changed. Source: the Bash manual, "Here Documents".
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass

from orchestrator.cluster.user_commands import FIRST_WORD, MACHINE_VARIABLES, VARIABLE_PREFIX, needs_shell
from orchestrator.yaml_file import near

#: The flags whose value is a shell command.
SHELL_FLAGS = frozenset({"before-node", "after-node", "command", "prepare", "create-machine", "destroy-machine"})

#: `${NAME}`.
_REFERENCE = re.compile(r"\$\{\s*(\w+)\s*\}")
#: The name in any parameter expansion, such as `${NAME:-default}` or `${#NAME}`.
_EXPANDED_NAME = re.compile(r"\$\{[\s#]*([A-Za-z_]\w*)")
#: Variables that the script sets itself: `NAME=`, or the words after a keyword such as `for` or `read`.
_ASSIGNMENT = re.compile(r"(?<![\w-])(\w+)=|\b(?:for|read|local|unset|getopts)[ \t]([^\n;|&<]*)")
_PATH = re.compile(r"[\w./+@ -]+")
#: Without quotes around the variable, it is unclear whether this in its value is meant as syntax or as text.
_SHELL_SYNTAX = re.compile(r"""[`$;|<>"'\\\n]|&(?!\w)|(?:^| )~""")
#: What is special even in double quotes: `${NAME}`, an escaped character, `$(` and `$((`.
_EXPANSIONS = r"(?P<reference>\$\{\s*\w+\s*\})|\\.|\$\(\(?"
_QUOTED_TOKEN = re.compile(rf"{_EXPANSIONS}|.", re.DOTALL)
_COMMAND_START = r"(?:^|(?<=[\n;&|(]))[ \t]*"
_WORD_END = r"(?![^\s;&|)])"
#: `sh -c ` or `/usr/bin/bash -e -xc `.
_SHELL_DASH_C = r"(?:/usr)?(?:/bin/)?(?:ba|da)?sh(?:[ ]+-\w+)*[ ]+-\w*c[ ]+"
#: `EOF`, `'EOF'`, `"EOF"` or `\EOF`.
_DELIMITER = r"""(?:'[^']*'|"[^"\\]*"|\\.|[^\s;&|<>()'"\\])+"""
_UNQUOTED_TOKEN = re.compile(
    rf"""{_EXPANSIONS}
    | (?P<shell>{_COMMAND_START}{_SHELL_DASH_C}) '(?P<script>[^']*)' {_WORD_END}  # sh -c 'echo hello'
    | '(?P<literal>[^']*)'                                                        # 'hello'
    | <<<                                                                         # a here-string
    | (?P<redirection><<-?) [ \t]* (?P<delimiter>{_DELIMITER})                    # <<EOF
    | (?P<case>case(?=\s[^\n]{{1,200}}\sin\b))                                    # the first word of: case $x in
    | \w+ | .""",
    re.DOTALL | re.VERBOSE,
)
#: `#` only starts a comment at the beginning of a word.
_COMMENT = re.compile(r"(?<![^\s;&|(])#[^\n]*")
_HERE_DOCUMENT = "<<"
_ARITHMETIC = "$(("
#: Each token that opens a nested construct, and the one that closes it.
_CLOSING = {'"': '"', "`": "`", "(": ")", "$(": ")", _ARITHMETIC: ")", "case": "esac"}
#: The delimiter of a here-document whose quotes are removed. Its own may need them.
_UNQUOTED_DELIMITER = "ORCHESTRATOR_END_OF_DOCUMENT"


def is_one_variable(text: str) -> bool:
    """Return whether a command is only a variable, whose value is then meant as the command."""
    return bool(_REFERENCE.fullmatch(text.strip()))


def with_references(text: str, variables: Mapping[str, str]) -> tuple[str, list[str]]:
    """Return the command for a shell that has the variables in its environment, and its mistakes."""
    assigned: set[str] = set()
    for name, keyword_arguments in _ASSIGNMENT.findall(text):
        assigned.update([name, *keyword_arguments.split()])
    known = {*variables, *assigned, "ORCHESTRATOR_NODE", "ORCHESTRATOR_RUN"}
    mistakes = []
    for name in _EXPANDED_NAME.findall(text):
        if name not in known:
            hint = near(name, variables) or f"; for one of the shell, write `${name}`"
            mistakes.append(f"unknown variable `{name}`{hint}")
    without_references = _REFERENCE.sub("x", text)  # any ordinary word will do
    is_argument_list = not needs_shell(without_references)
    if is_argument_list:
        text = _fill_in_program_path(text, variables)
    if _REFERENCE.search(text):
        rewriter = _Rewriter(variables, shadowed=MACHINE_VARIABLES | assigned, mistakes=mistakes)
        text = rewriter.rewrite(text, is_argument_list=is_argument_list)
    return text, mistakes


def _fill_in_program_path(text: str, variables: Mapping[str, str]) -> str:
    """Fill in the path of the program, which `node run` may have to copy."""

    def path(reference: re.Match[str]) -> str:
        value = variables.get(reference[1], "")
        return value if _PATH.fullmatch(value) else reference[0]

    return FIRST_WORD.sub(lambda word: _REFERENCE.sub(path, word[0]), text, count=1)


@dataclass(frozen=True, slots=True)
class _HereDocument:
    redirection: str  # such as `<<EOF`
    lines: str  # the body and the closing delimiter
    end_position: int  # in the original script


@dataclass(frozen=True, slots=True)
class _Rewriter:
    """Rewrites each `${NAME}` to suit the quoting around it, and appends to `mistakes`."""

    variables: Mapping[str, str]
    shadowed: frozenset[str]  # names that have another value in the shell
    mistakes: list[str]

    def rewrite(self, text: str, *, inside: str = "", is_argument_list: bool = False) -> str:
        """Rewrite a script. With `is_argument_list`, it is only a program call, in which `#` and `&` are text.

        `inside` is the construct that encloses the text; "" at the top level.
        """
        pieces: list[str] = []
        nesting = [inside]
        pending_redirections: dict[int, re.Match[str]] = {}  # index in `pieces` -> a `<<EOF` on the current line
        position = 0
        while position < len(text):
            is_quoted = nesting[-1] in ('"', _HERE_DOCUMENT)
            in_arithmetic = _ARITHMETIC in nesting[-3:]  # directly, or up to two parentheses deep
            is_code = not is_quoted and not in_arithmetic
            comment = _COMMENT.match(text, position) if is_code and not is_argument_list else None
            token = comment or (_UNQUOTED_TOKEN if is_code else _QUOTED_TOKEN).match(text, position)
            assert token is not None  # noqa: S101  both patterns match any character
            position = token.end()
            if is_argument_list and is_code and token[0] in "#&()?*":
                pieces.append(f"\\{token[0]}")
                continue
            if token.lastgroup == "delimiter":
                pending_redirections[len(pieces)] = token
            pieces.append(self._rewrite_token(token, is_quoted=is_quoted))
            _follow_nesting(nesting, token)
            if is_code and token[0] == "\n":
                for index, start in pending_redirections.items():
                    document = self._rewrite_here_document(start, text, position)
                    pieces[index] = document.redirection
                    pieces.append(document.lines)
                    position = document.end_position
                pending_redirections.clear()
        return "".join(pieces)

    def _rewrite_token(self, token: re.Match[str], *, is_quoted: bool) -> str:
        if token.lastgroup == "reference":
            name = token[0].removeprefix("${").removesuffix("}").strip()
            value = self.variables.get(name, "")
            is_unset = value == f"${{{name}}}"  # the placeholder for a variable without a value
            if not is_quoted and _SHELL_SYNTAX.search(value) and not is_unset:
                self.mistakes.append(
                    f'the value of `{name}` has shell syntax: write "${{{name}}}" to pass it as text, '
                    f'or eval "${{{name}}}" to run it'
                )
            return self._reference(name)
        if token.lastgroup == "script" and not is_one_variable(token["script"]):
            return f"{token['shell']}'{self.rewrite(token['script'])}'"  # the inner shell has the variables, too
        if token.lastgroup in ("script", "literal"):
            quoted = _REFERENCE.sub(self._between_single_quotes, token[0])
            return quoted.replace("''", "") or "''"  # drop empty pairs of quotes, but keep an empty argument
        return token[0]

    def _between_single_quotes(self, reference: re.Match[str]) -> str:
        """Close the single quotes around a playbook's variable, and reopen them: `'"${NAME}"'`."""
        return f"'\"{self._reference(reference[1])}\"'" if reference[1] in self.variables else reference[0]

    def _reference(self, name: str) -> str:
        """Return `${NAME}`, or the prefixed copy that the playbook also exports if the name is shadowed."""
        prefix = VARIABLE_PREFIX if name in self.variables and name in self.shadowed else ""
        return f"${{{prefix}{name}}}"

    def _rewrite_here_document(self, start: re.Match[str], text: str, position: int) -> _HereDocument:
        """Rewrite the here-document whose body is at `position`. `start` is its `<<EOF`."""
        delimiter = "".join(shlex.split(start["delimiter"]))
        tabs = "\t*" if start["redirection"] == "<<-" else ""
        end = re.compile(rf"^{tabs}{re.escape(delimiter)}$\n?|\Z", re.MULTILINE).search(text, position)
        assert end is not None  # noqa: S101  the end of the text matches
        body = text[position : end.start()]
        if delimiter == start["delimiter"]:  # not quoted, so the shell expands the body
            return _HereDocument(start[0], self.rewrite(body, inside=_HERE_DOCUMENT) + end[0], end.end())
        if self.variables.keys().isdisjoint(_REFERENCE.findall(body)):
            return _HereDocument(start[0], body + end[0], end.end())
        # Make it an unquoted here-document, and escape everything that would expand except the playbook's variables.
        escaped = re.sub(
            rf"{_REFERENCE.pattern}|[\\$`]",
            lambda match: self._reference(match[1]) if match[1] in self.variables else f"\\{match[0]}",
            body,
        )
        return _HereDocument(
            start["redirection"] + _UNQUOTED_DELIMITER,
            escaped + (f"{_UNQUOTED_DELIMITER}\n" if end[0] else ""),
            end.end(),
        )


def _follow_nesting(nesting: list[str], token: re.Match[str]) -> None:
    """Update the list of open quotes, substitutions and parentheses."""
    inner = nesting[-1]
    word = token[0]
    is_quoted = inner in ('"', _HERE_DOCUMENT)
    opens_substitution = word in ("`", "$(")
    opens_quote_or_group = word in ('"', "(") and not is_quoted
    if word == _CLOSING.get(inner):
        nesting.pop()
    elif word == _ARITHMETIC:
        nesting += ["(", _ARITHMETIC]  # two levels, because `))` is read as two tokens
    elif opens_substitution or opens_quote_or_group or token.lastgroup == "case":
        nesting.append(word)

"""Make the shell fill in a playbook's `${NAME}` from its environment, so that a value is never read as code.

In a flag's value, `${NAME}` works everywhere, even between single quotes and in a quoted here-document, where a shell
expands nothing. So the quoting around it is changed: `echo '${X}'` becomes `echo "${X}"`.

Source: the Bash manual, "Here Documents".
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from orchestrator.cluster.user_commands import FIRST_WORD, MACHINE_VARIABLES, VARIABLE_PREFIX, needs_shell
from orchestrator.formats.yaml_file import near
from orchestrator.maintenance.automation.playbooks.shell_scanner import HERE_DOCUMENT, HereDocument, ShellScanner

#: The flags whose value is a shell command.
SHELL_FLAGS = frozenset({"before-node", "after-node", "command", "prepare", "create-machine", "destroy-machine"})

#: `${NAME}`.
_REFERENCE = re.compile(r"\$\{\s*(\w+)\s*\}")
#: The name in any parameter expansion, such as `${NAME:-default}` or `${#NAME}`.
_EXPANDED_NAME = re.compile(r"\$\{[\s#]*([A-Za-z_]\w*)")
#: Variables that the script sets itself.
_ASSIGNMENT = re.compile(
    r"(?<![\w-])(\w+)="  # `NAME=`, but not `--name=`
    r"|\b(?:for|read|local|unset|getopts)[ \t]([^\n;|&<]*)"  # all words up to the end of such a command
)
#: A value that can be pasted into the path of a program.
_SAFE_PATH = re.compile(r"[\w./+@ -]+")
#: Characters that are ambiguous in the value of an unquoted variable: the author may mean syntax or text.
_SHELL_SYNTAX = re.compile(
    r"""[`$;|<>"'\\\n]"""
    r"|&(?!\w)"  # `&`, except directly before a word, as in a URL's `?a=1&b=2`
    r"|(?:^| )~"  # `~` at the start of a word
)
#: These are ordinary text in a program call that runs without a shell, so they are escaped once it needs one.
_ESCAPED_IN_PLAIN_CALL = frozenset("#&()?*")
#: Replaces the quoted delimiter of a here-document, which may not be valid without its quotes.
_UNQUOTED_DELIMITER = "ORCHESTRATOR_END_OF_DOCUMENT"


def is_one_variable(text: str) -> bool:
    """Return whether a command is only a variable, whose value is then meant as the command."""
    return bool(_REFERENCE.fullmatch(text.strip()))


def rewrite_for_shell(text: str, variables: Mapping[str, str]) -> tuple[str, list[str]]:
    """Return the command for a shell that has the variables in its environment, and its mistakes.

    A plain program call, such as `curl URL`, normally runs without a shell. With a variable it needs one, so its
    special characters are escaped.
    """
    assigned = _assigned_names(text)
    mistakes = _describe_unknown_variables(text, variables, assigned)
    without_references = _REFERENCE.sub("x", text)  # any ordinary word will do
    is_plain_call = not needs_shell(without_references)
    if is_plain_call:
        text = _fill_in_program_path(text, variables)
    if _REFERENCE.search(text):
        rewriter = _Rewriter(variables, shadowed=MACHINE_VARIABLES | assigned, mistakes=mistakes)
        text = rewriter.rewrite(text, is_plain_call=is_plain_call)
    return text, mistakes


def _assigned_names(script: str) -> set[str]:
    names: set[str] = set()
    for name, words_after_keyword in _ASSIGNMENT.findall(script):
        names.update([name, *words_after_keyword.split()])
    return names


def _describe_unknown_variables(script: str, variables: Mapping[str, str], assigned: set[str]) -> list[str]:
    known = {*variables, *assigned, "ORCHESTRATOR_NODE", "ORCHESTRATOR_RUN"}
    mistakes = []
    for name in _EXPANDED_NAME.findall(script):
        if name not in known:
            hint = near(name, variables) or f"; for one of the shell, write `${name}`"
            mistakes.append(f"unknown variable `{name}`{hint}")
    return mistakes


def _fill_in_program_path(text: str, variables: Mapping[str, str]) -> str:
    """Fill in the path of the program, which `node run` may have to copy."""

    def value_if_safe(reference: re.Match[str]) -> str:
        value = variables.get(reference.group(1), "")
        return value if _SAFE_PATH.fullmatch(value) else reference.group()

    def fill_in(program: re.Match[str]) -> str:
        return _REFERENCE.sub(value_if_safe, program.group())

    return FIRST_WORD.sub(fill_in, text, count=1)


@dataclass(frozen=True, slots=True)
class _Rewriter:
    """Rewrites each `${NAME}` to suit the quoting around it, and appends to `mistakes`."""

    variables: Mapping[str, str]
    shadowed: frozenset[str]  # names that the script assigns, or that orchestrator sets for machine commands
    mistakes: list[str]

    def rewrite(self, text: str, *, inside: str = "", is_plain_call: bool = False) -> str:
        """Rewrite a script. With `is_plain_call`, it is only a program call, in which `#` and `&` are text.

        `inside` is the construct that encloses the text; "" at the top level.
        """
        scanner = ShellScanner(text, inside)
        lines = []
        while not scanner.at_end:
            lines.append(self._rewrite_line(scanner, is_plain_call=is_plain_call))
        return "".join(lines)

    def _rewrite_line(self, scanner: ShellScanner, *, is_plain_call: bool) -> str:
        """Rewrite up to the next unquoted newline, and then the here-documents that this line has opened."""
        pieces: list[str] = []
        openings: dict[int, re.Match[str]] = {}  # each `<<EOF`, by its index in `pieces`
        while not scanner.at_end:
            token = scanner.read_token(allow_comments=not is_plain_call)
            would_become_syntax = scanner.in_code and token.group() in _ESCAPED_IN_PLAIN_CALL
            if is_plain_call and would_become_syntax:
                pieces.append("\\" + token.group())
                continue
            if token.lastgroup == "here_document":
                openings[len(pieces)] = token
            pieces.append(self._rewrite_token(token, is_quoted=scanner.in_quotes))
            scanner.update_nesting(token)
            if token.group() == "\n" and scanner.in_code:
                return self._with_here_documents(pieces, openings, scanner)
        return "".join(pieces)

    def _with_here_documents(
        self, pieces: list[str], openings: Mapping[int, re.Match[str]], scanner: ShellScanner
    ) -> str:
        """Read the here-documents that follow a line. Return the line, followed by the rewritten documents."""
        line = list(pieces)
        documents = []
        for index, opening in openings.items():
            document = self._rewrite_here_document(scanner.read_here_document(opening))
            line[index] = document.opening  # its delimiter may have changed
            documents.append(document.body + document.closing_line)
        return "".join(line + documents)

    def _rewrite_token(self, token: re.Match[str], *, is_quoted: bool) -> str:
        text = token.group()
        match token.lastgroup:
            case "reference":
                name = text.removeprefix("${").removesuffix("}").strip()
                if not is_quoted:
                    self._report_ambiguous_value(name)
                return self._reference(name)
            case "inner_shell" if is_one_variable(token["script"]):
                # In `sh -c '${CMD}'`, the value is the script, so the outer shell has to expand it.
                return self._rewrite_single_quoted(text)
            case "inner_shell":
                return f"{token['shell']}'{self.rewrite(token['script'])}'"  # the inner shell has the variables, too
            case "single_quoted":
                return self._rewrite_single_quoted(text)
            case _:
                return text

    def _report_ambiguous_value(self, name: str) -> None:
        reference = "${" + name + "}"
        value = self.variables.get(name, "")
        is_unset = value == reference  # the placeholder for a variable without a value
        if _SHELL_SYNTAX.search(value) and not is_unset:
            self.mistakes.append(
                f'the value of `{name}` has shell syntax: write "{reference}" to pass it as text, '
                f'or eval "{reference}" to run it'
            )

    def _rewrite_single_quoted(self, text: str) -> str:
        # '${X}' becomes ''"${X}"'', and then "${X}".
        quoted = _REFERENCE.sub(self._between_single_quotes, text)
        return quoted.replace("''", "") or "''"  # drop empty pairs of quotes, but keep an empty argument

    def _between_single_quotes(self, reference: re.Match[str]) -> str:
        """Close the single quotes around a playbook's variable, and reopen them: `'"${NAME}"'`."""
        name = reference.group(1)
        return f"'\"{self._reference(name)}\"'" if name in self.variables else reference.group()

    def _reference(self, name: str) -> str:
        """Return `${NAME}`, or the prefixed copy that the playbook also exports if the name is shadowed."""
        is_shadowed = name in self.variables and name in self.shadowed
        exported_name = VARIABLE_PREFIX + name if is_shadowed else name
        return "${" + exported_name + "}"

    def _rewrite_here_document(self, document: HereDocument) -> HereDocument:
        if not document.is_quoted:
            return replace(document, body=self.rewrite(document.body, inside=HERE_DOCUMENT))
        if self.variables.keys().isdisjoint(_REFERENCE.findall(document.body)):
            return document
        # Remove the quotes, so that the playbook's variables expand, and escape everything else that would.
        return replace(
            document,
            opening=document.redirection + _UNQUOTED_DELIMITER,
            body=re.sub(rf"{_REFERENCE.pattern}|[\\$`]", self._escape_unless_variable, document.body),
            closing_line=f"{_UNQUOTED_DELIMITER}\n" if document.closing_line else "",
            is_quoted=False,
        )

    def _escape_unless_variable(self, special: re.Match[str]) -> str:
        name = special.group(1)  # None for a single special character
        return self._reference(name) if name in self.variables else "\\" + special.group()

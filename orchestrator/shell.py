"""Load shell scripts that run on hosts. Each is a file next to the module that runs it."""

import re
from collections.abc import Iterable
from functools import cache
from pathlib import Path

_ROOT = Path(__file__).parent
#: Such as `. ./cluster/facts/frame.sh; . ./maintenance/etcd/member.sh`. ShellCheck follows these lines, too.
_NEEDS = re.compile(r"^\. \./.+\n", re.MULTILINE)
_PARAMETERS = re.compile(r"^# Parameters: (.+)$", re.MULTILINE)


@cache
def script(module: str, *names: str) -> str:
    """Read a script next to `module`, which is `__file__`, or several as one. Sourced files are inlined."""
    known = set()

    def read(path: Path) -> str:
        if (path := path.resolve()) in known:
            return ""
        known.add(path)
        text = path.read_text(encoding="utf-8")
        return _NEEDS.sub(
            lambda line: "".join(read(_ROOT / name) for name in re.findall(r"\./([^;\s]+)", line[0])), text
        )

    return "".join(read(Path(module).parent / name) for name in names)


def invocation(text: str, /, **values: str | Iterable[str]) -> list[str]:
    """Return the command line that runs a script with these values of its parameters.

    A script lists its parameters in a line such as `# Parameters: plan version? packages...`; those of its sourced
    files come first. `?` marks an optional one, and `...` a list. On the host they are positional, because that is how
    a resumed run recognizes a command that an earlier release started.
    """
    words: list[str] = []
    for parameter in dict.fromkeys(" ".join(_PARAMETERS.findall(text)[:2]).split()):
        name = parameter.rstrip("?.")
        if name in values:
            value = values.pop(name)
            words += [value] if isinstance(value, str) else value
        elif parameter == name:
            raise TypeError(f"the script needs the parameter {name}")
    if values:
        raise TypeError(f"the script has no parameter {', '.join(values)}")
    return ["sh", "-c", text, "sh", *words] if words else ["sh", "-c", text]

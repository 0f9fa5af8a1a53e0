"""Load shell scripts that run on hosts. Each is a file next to the module that runs it."""

import re
from functools import cache
from pathlib import Path

_ROOT = Path(__file__).parent
#: Such as `. ./cluster/facts/frame.sh; . ./maintenance/etcd/member.sh`. ShellCheck follows these lines, too.
_NEEDS = re.compile(r"^\. \./.+\n", re.MULTILINE)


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

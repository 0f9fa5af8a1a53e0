"""The program's host scripts, by their paths under `orchestrator`."""

import re
import tempfile
from pathlib import Path

import orchestrator
from orchestrator.shell import chain, parameters, script

ROOT = Path(orchestrator.__file__).parent
#: A function on one line, or up to the next closing bracket in the first column.
FUNCTION = re.compile(r"^(\w+)\(\) [({](?:.+|\n(?:.*\n)*?[)}].*)\n", re.MULTILINE)
#: The scripts that prepare something for another one.
_PREPARING = {
    earlier for path in ROOT.rglob("*.sh") if "# Runs after: " in path.read_text()
    for earlier in chain(path.read_text())[:-1]
}  # fmt: skip


def whole(path):
    """A script, with the libraries that it needs."""
    return script(orchestrator.__file__, path)


def using(library, code):
    """A test's own script, which calls the functions of a library."""
    with tempfile.NamedTemporaryFile("w", suffix=".sh") as file:
        file.write(f". ./{library}\n{code}\n")
        file.flush()
        return whole(file.name)


def alone(path):
    """A script without its libraries; the test supplies their functions."""
    return re.sub(r"(?m)^\. \./.*\n", "", (ROOT / path).read_text())


def unchained(argv):
    """Return a command line without the scripts that the last one runs after: `sh -c SCRIPT sh ARGUMENTS…`.

    The arguments include those of the earlier scripts, each once. Hosts in memory recognize commands in this form.
    """
    argv, earlier = list(argv), {}
    while argv[:2] == ["sh", "-c"] and argv[2] in _PREPARING:
        names = parameters(argv[2])
        earlier |= dict(zip(names, argv[4:], strict=False))
        argv = argv[4 + len(names) :]
    if not earlier:
        return argv
    return [*argv[:3], "sh", *(value for name, value in earlier.items() if name not in parameters(argv[2])), *argv[4:]]


def named(argv):
    """Return the arguments of an unchained command line, by the names that its script declares."""
    values, words = {}, list(argv[4:])
    for parameter in parameters(argv[2]):
        if parameter.endswith("..."):
            values[parameter.removesuffix("...")] = words
        elif words:
            values[parameter.removesuffix("?")] = words.pop(0)
    return values


#: Asks the host's own API server.
OWN_API = using("cluster/facts/own_api.sh", "# Runs after: cluster/facts/with_own_api.sh\nown_api get nodes")

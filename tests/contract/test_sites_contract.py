"""The contract in `tests/contract/sites.py`, for the in-memory cluster and for the real client on this machine."""

import hashlib
import itertools
import socket
from contextlib import contextmanager

import pytest

from orchestrator.cluster.client import NodeHosts, WriteClient
from orchestrator.cluster.facts.sections import DEFINED
from orchestrator.engine.host import STATE
from orchestrator.kube.model import Node
from orchestrator.transport.detached import Unit
from tests.fakes.hosts import HereAsRoot, machine
from tests.fakes.sink import Recorder
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock

pytest.register_assert_rewrite("tests.contract.sites")
from tests.contract.sites import *  # noqa: E402, F403


class InMemory:
    """The fake."""

    command = ("the-command",)
    another = ("another-command",)

    def __init__(self, directory):
        self.clock = FakeClock()
        self.site = FakeSite(self.clock, directory / "kept")
        self.writer = self.site.writer()
        self.rc, self.hangs = 0, False
        self._runs = 0
        self._numbers = itertools.count()
        self._machine = self.site.machines["node-1"]
        self._machine.taught = {self.command: self._carry_out}

    def _carry_out(self, errand):
        self._runs += 1
        yield 86400.0 if self.hangs else 0.5
        errand.say("out")
        errand.say("err", error=True)
        return self.rc

    def runs(self):
        return self._runs

    def looks(self):
        return self._machine.looks.total()

    @contextmanager
    def endpoints(self):
        there, not_there = ("198.19.0.1", 8080), ("198.19.0.1", 8081)
        self.site.add_pod("default", "web", "node-2", endpoints=(there,))
        yield there, not_there

    def lose(self, errand):
        self._machine.errands[errand.plan, errand.step].state = "vanished"

    def file(self, contents):
        path = f"/root/file-{next(self._numbers)}"
        self._machine.files[path] = contents
        return path


class Elsewhere(HereAsRoot):
    """This machine, but for where commands that outlast a connection are kept, and without its systemd."""

    def __init__(self, root):
        super().__init__()
        self.questions = 0
        self._root = str(root)

    def execute(self, argv, *, stdin, output, deadline_s, repeatable):
        given = b"".join(stdin)
        moved = given.replace(STATE.encode(), self._root.encode())
        digests = {hashlib.sha256(given).hexdigest(): hashlib.sha256(moved).hexdigest(), "yes": "no"}
        words = [digests.get(word, word.replace(STATE, self._root)) for word in argv]
        self.questions += any(query.script in argv for query in DEFINED)
        return super().execute(words, stdin=iter([moved]), output=output, deadline_s=deadline_s, repeatable=repeatable)


class ThisMachine:
    """The real thing, over a transport that carries commands to this machine; nobody asks its cluster."""

    def __init__(self, directory):
        self.clock = FakeClock()
        self._directory = directory
        self._transports = {name: Elsewhere(directory / "left") for name in ("node-1", "node-2")}
        machines = NodeHosts(
            lambda node: machine(self._transports[node.name], name=node.name), self.clock, directory / "kept"
        )
        machines.add_nodes([Node(name, "", "", unschedulable=False, ready=True) for name in self._transports])
        self.writer = WriteClient(None, self.clock, Recorder(), machines=machines)
        work = f"echo run >> {directory}/runs; [ ! -e {directory}/hangs ] || sleep 30; exit $(cat {directory}/rc)"
        self.command = ("sh", "-c", f"echo out; echo err >&2; {work}")
        self.another = ("true",)
        self._numbers = itertools.count()
        self.rc = 0

    @property
    def rc(self):
        return int((self._directory / "rc").read_text())

    @rc.setter
    def rc(self, rc):
        (self._directory / "rc").write_text(str(rc))

    @property
    def hangs(self):
        return (self._directory / "hangs").exists()

    @hangs.setter
    def hangs(self, hangs):
        if hangs:
            (self._directory / "hangs").touch()
        else:
            (self._directory / "hangs").unlink()

    def runs(self):
        return (self._directory / "runs").read_text().count("run")

    def looks(self):
        return self._transports["node-1"].questions

    @contextmanager
    def endpoints(self):
        with socket.create_server(("127.0.0.1", 0)) as there, socket.socket() as not_there:
            not_there.bind(("127.0.0.1", 0))  # nobody listens there
            yield there.getsockname(), not_there.getsockname()

    def lose(self, errand):
        place = Unit(errand.plan, errand.step, root=str(self._directory / "left")).directory
        argv = ["sh", "-c", "cd $1; rm rc; sed -i 's/[^ ]*$/another-boot/' started", "sh", place]
        assert self.writer.host("node-1").run(argv, timeout_s=10.0).rc == 0

    def file(self, contents):
        path = self._directory / f"file-{next(self._numbers)}"
        path.write_bytes(contents)
        return str(path)


@pytest.fixture(params=[InMemory, ThisMachine])
def place(request, tmp_path, monkeypatch):
    # Hide this machine's package lists, which apt-cache would parse for every query.
    (tmp_path / "apt.conf").write_text(f'Dir "{tmp_path}";\n')
    monkeypatch.setenv("APT_CONFIG", str(tmp_path / "apt.conf"))
    return request.param(tmp_path)

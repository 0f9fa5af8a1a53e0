"""Read each host's layout once, and pass it to the scripts that run there."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence

from orchestrator.cluster.facts.layout import LAYOUT, MARK, HostLayout, parse_layout
from orchestrator.engine.host import Host, check_result
from orchestrator.shell import command_line


class Layouts:
    """The layouts of the hosts that one process has used. Thread-safe."""

    def __init__(self) -> None:
        self._known: dict[Host, HostLayout] = {}
        self._reading: dict[Host, threading.Lock] = {}
        self._mutex = threading.Lock()

    def of(self, host: Host) -> HostLayout:
        """Return the layout of a host. Only the first call asks the host."""
        with self._mutex:
            one_at_a_time = self._reading.setdefault(host, threading.Lock())
        with one_at_a_time:
            if host not in self._known:
                done = host.run(command_line(LAYOUT.script), timeout_s=LAYOUT.timeout_s, repeatable=True)
                self._known[host] = parse_layout(check_result(host, done).stdout.decode(errors="replace"))
            return self._known[host]

    def environment(self, host: Host, argv: Sequence[str]) -> Mapping[str, str]:
        """Return the variables for a command: the host's layout if its script includes `layout.sh`, else none."""
        return self.of(host).environment() if any(MARK in word for word in argv) else {}

"""Tell scripts, through environment variables, where things are on their host.

A layout is a host's paths, such as its certificate directory and its kubelet's configuration, which differ between
installers. It is read once. Scripts can also get values from the static pod manifests, such as etcd's data directory.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from functools import partial

from orchestrator.cluster.facts.host_manifests import script_environment
from orchestrator.cluster.facts.layout import LAYOUT, PKI_VARIABLE, HostLayout, parse_layout
from orchestrator.cluster.facts.sections import Query
from orchestrator.engine.host import Host, check_result
from orchestrator.shell import command_line


class Layouts:
    """The layouts of the hosts that one process has used. Thread-safe."""

    def __init__(self) -> None:
        self._layouts: dict[Host, HostLayout] = {}
        self._host_locks: dict[Host, threading.Lock] = {}
        self._mutex = threading.Lock()

    def of(self, host: Host) -> HostLayout:
        """Return the layout of a host. Only the first call asks the host."""
        with self._mutex:
            host_lock = self._host_locks.setdefault(host, threading.Lock())
        with host_lock:
            if host not in self._layouts:
                self._layouts[host] = parse_layout(ask_privately(host, LAYOUT))
            return self._layouts[host]

    def environment(self, host: Host, argv: Sequence[str]) -> Mapping[str, str]:
        """Return the variables for a command whose script includes `layout.sh` or one of the `*_values.sh`.

        `argv` is `sh -c SCRIPT …`, with the whole text of the script and of the files that it includes. So the name of
        a variable in `argv` shows that the script needs it.
        """
        includes_layout_sh = any(PKI_VARIABLE in arg for arg in argv)
        layout = self.of(host).environment() if includes_layout_sh else {}
        # Runs and operators change manifests at any time, so they are read for each command.
        return layout | script_environment(argv, partial(ask_privately, host))


def ask_privately(host: Host, query: Query, *args: str) -> str:
    """Run a query whose answer is neither recorded nor cached."""
    done = host.run(command_line(query.script, args), timeout_s=query.timeout_s, repeatable=True, private=True)
    return check_result(host, done).stdout.decode(errors="replace")

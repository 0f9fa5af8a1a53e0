"""A client that keeps writing to the API, and the rule for which of its writes must exist afterwards."""

import http.client
import threading
import time
from dataclasses import dataclass

from lab.errors import LabError

NAMESPACE = "ledger"
EVERY_S = 2.0


@dataclass(frozen=True)
class Write:
    """A ConfigMap whose creation the API server acknowledged. The times are seconds since 1970."""

    name: str
    sent: float
    acknowledged: float


@dataclass(frozen=True)
class Rewind:
    """A restore: when the command that took its snapshot ran, and when the restore ran."""

    backup: tuple[float, float]
    restore: tuple[float, float]


class Writer(threading.Thread):
    """Creates one ConfigMap after another, and appends the acknowledged ones to `writes`."""

    def __init__(self, api, writes):
        super().__init__(daemon=True)
        self._api = api
        self._writes = writes
        self._over = threading.Event()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *failure):
        self._over.set()
        self.join()

    def run(self):
        while not self._over.wait(EVERY_S):
            name, sent = f"write-{time.time_ns()}", time.time()
            try:
                self._api.create(f"/api/v1/namespaces/{NAMESPACE}/configmaps", {"metadata": {"name": name}})
            except OSError, http.client.HTTPException, LabError:
                continue  # it may or may not exist, and either is right
            self._writes.append(Write(name, sent, time.time()))


def write_problems(writes, present, rewind=None):
    """Compare the acknowledged writes, in order, with the names that exist.

    A restore discards one unbroken range of them, from a moment during the backup to a moment during the restore.
    """
    missing = [write for write in writes if write.name not in present]
    if rewind is None:
        return [f"{len(missing)} acknowledged writes are lost"] if missing else []

    (backup_started, backup_ended), (restore_started, restore_ended) = rewind.backup, rewind.restore
    surviving = [write for write in writes if write.name in present]
    wrong = {
        "from before the snapshot are lost": [write for write in missing if write.acknowledged < backup_started],
        "from after the restore are lost": [write for write in missing if write.sent > restore_ended],
        "from after the snapshot survived the restore": [
            write for write in surviving if write.sent > backup_ended and write.acknowledged < restore_started
        ],
        "survived between lost ones": [
            write for write in surviving if missing and missing[0].sent < write.sent < missing[-1].sent
        ],
    }
    return [f"{len(found)} writes {what}" for what, found in wrong.items() if found]

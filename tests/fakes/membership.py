"""Test doubles for the query that reads etcd's membership data."""

import base64
import json
import struct
import subprocess

from tests.fakes import boltfiles
from tests.fakes.scripts import FUNCTION
from tests.fakes.services import section


class ProcessReader:
    """Runs the real script against one process. The search for the member could pick another etcd on this machine."""

    def __init__(self, pid, etcdctl):
        self._pid, self._etcdctl = pid, f'etcdctl() {{ {etcdctl} "$@"; }}\n'
        self.answers = []

    def ask(self, _host, query, *words):
        script = FUNCTION.sub(lambda function: self._etcdctl if function[1] == "etcdctl" else function[0], query.script)
        argv = ["env", f"ORCHESTRATOR_MEMBER_PID={self._pid}", "sh", "-c", script, "sh", *words]
        self.answers.append(subprocess.run(argv, capture_output=True, text=True, check=True).stdout)
        return self.answers[-1]


def membership_answer(member_id, active, stored, extra_pages=(), *, removed_ids=(), inline=True):
    """Return what a host prints. `active` and `stored` list members as `etcdctl member list` does."""
    rows = sorted((f"{member['ID']:x}".encode(), json.dumps(member).encode()) for member in stored)
    removed = sorted((f"{number:x}".encode(), b"removed") for number in removed_ids)
    database = boltfiles.database([], members=rows, members_removed=removed, inline=inline)
    (root_page,) = struct.unpack_from("<Q", database, 32)
    answer = section("members", text=json.dumps({"header": {"member_id": member_id}, "members": active}))
    for number in (0, 1, root_page, *map(int, extra_pages)):
        page = database[number * boltfiles.PAGE : (number + 1) * boltfiles.PAGE]
        answer += section("page", str(number), text=base64.b64encode(page).decode())
    return answer

"""Test doubles for the query that reads etcd's membership data."""

import base64
import json
import struct
import subprocess

from orchestrator.maintenance.etcd import members
from orchestrator.shell import script
from tests.fakes import boltfiles
from tests.fakes.services import section


class ProcessReader:
    """Runs the real script against one process. The real `member.sh` could pick another etcd on this machine."""

    def __init__(self, pid, etcdctl):
        self._stub = f'pid={pid}\netcdctl() {{ {etcdctl} "$@"; }}\n'
        self.answers = []

    def ask(self, _host, query, *words):
        before, discovery, after = query.script.partition(script(members.__file__, "member.sh"))
        assert discovery
        argv = ["sh", "-c", before + self._stub + after, "sh", *words]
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

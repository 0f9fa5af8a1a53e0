"""The script that reads etcd's membership data, on database files that this process has open."""

import base64
import json
import os
import shlex

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.upgrade.read_membership import survey_membership
from tests.fakes import boltfiles
from tests.fakes.membership import ProcessReader

MEMBER_LIST = json.dumps({"header": {"member_id": boltfiles.MEMBER}, "members": [{"ID": boltfiles.MEMBER}]})
ETCDCTL = f"echo {shlex.quote(MEMBER_LIST)}; :"


@pytest.mark.parametrize(
    ("page_size", "inline", "buckets_per_page"),
    [(4096, True, 64), (4096, False, 64), (4096, True, 3), (65536, True, 64)],
    ids=["small cluster", "buckets with their own pages", "directory of several pages", "large pages"],
)
def test_members_are_read_and_secrets_stay_on_the_host(tmp_path, page_size, inline, buckets_per_page):
    keys, pages = boltfiles.Keys(), boltfiles.Pages(page_size)
    keys.put(b"/registry/secrets/default/token", b"top-secret")
    root = pages.tree(boltfiles.buckets(pages, keys.pairs, inline=inline), per_page=buckets_per_page, flags=1)
    database = tmp_path / "member/snap/db"
    database.parent.mkdir(parents=True)
    database.write_bytes(pages.database(root))
    reader = ProcessReader(os.getpid(), ETCDCTL)

    with database.open("rb"):
        survey = survey_membership(reader, ["cp-1"])

    assert [member.id for member in survey.by_host["cp-1"].stored] == [boltfiles.MEMBER]
    sent = [base64.b64decode(page.text) for answer in reader.answers for page in sections(answer)["page"]]
    assert not any(b"top-secret" in page for page in sent)


@pytest.mark.parametrize(
    ("pid", "reason"), [("", "etcd is not running"), (os.getpid(), "cannot open")], ids=["no process", "no file"]
)
def test_host_without_an_open_database_is_a_failure(pid, reason):
    survey = survey_membership(ProcessReader(pid, ETCDCTL), ["cp-1"])

    assert reason in survey.failures["cp-1"]

"""Read the member list from running etcd members, without taking a snapshot.

etcd keeps the list twice: in the v2 store, which `etcdctl member list` shows, and in its bbolt database file. We fetch
single pages of that file, and query again whenever the parser needs a page that is missing.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable, Mapping

import msgspec

from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.facts import Membership, MembershipSurvey
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import FactUnreadable
from orchestrator.formats.decoding import decoder
from orchestrator.maintenance.backups.format import bbolt
from orchestrator.maintenance.backups.format.snapshot import read_membership_buckets
from orchestrator.maintenance.etcd.members import parse_members
from orchestrator.messages import suggest
from orchestrator.shell import script

#: The member list of the etcd member on a host, and pages of its database. Takes the numbers of additional pages.
MEMBERSHIP = define("etcd-membership", script(__file__, "read_membership.sh"), 120.0)

#: One query is enough for about five members. Each further query adds a page, which holds ten or more.
_MAX_QUERIES = 16


class _MemberListHeader(msgspec.Struct):
    member_id: int


class _MemberListResponse(msgspec.Struct):
    """The part of `etcdctl member list` that identifies the member that answered."""

    header: _MemberListHeader


class _PageMissing(Exception):
    """The reader needs a page that the host has not sent."""

    def __init__(self, number: int) -> None:
        self.number = number


def survey_membership(reader: ClusterReader, hosts: Iterable[str]) -> MembershipSurvey:
    """Read the membership data of the etcd member on each host. A failure on one host does not affect the others."""
    outcomes = attempt_all(hosts, lambda host: _read_membership(reader, host))
    return MembershipSurvey(
        by_host={outcome.item: outcome.value for outcome in outcomes if outcome.value},
        failures={outcome.item: str(outcome.error) for outcome in outcomes if outcome.error},
    )


def _read_membership(reader: ClusterReader, host: str) -> Membership:
    # The first query gets bbolt's index of buckets (tables), which contains a short member list inline. A longer list
    # has its own pages. They stay in place until the membership changes, so the next query can ask for them by number.
    extra_pages: list[str] = []
    for _ in range(_MAX_QUERIES):
        try:
            return _parse_membership(sections(reader.ask(host, MEMBERSHIP, *extra_pages)))
        except _PageMissing as missing:
            extra_pages.append(str(missing.number))
    raise FactUnreadable(f"the member list was still incomplete after {_MAX_QUERIES} queries", remedy="try again")


def _parse_membership(answer: Sections) -> Membership:
    remedy = suggest.orchestrator("etcd status")
    if "failed" in answer:
        raise FactUnreadable(answer.text("failed"), remedy=remedy)
    member_list = answer.text("members")
    if not member_list:
        raise FactUnreadable("`etcdctl member list` failed", remedy=remedy)
    try:
        member_id = decoder(_MemberListResponse).decode(member_list.encode()).header.member_id
        pages = {int(page.fields[0]): base64.b64decode(page.text) for page in answer.get("page", ())}
    except (msgspec.MsgspecError, ValueError) as err:
        raise FactUnreadable(f"cannot parse the host's output: {err}", remedy=remedy) from err
    page_size_bytes = len(pages.get(0, b""))  # the script always prints page 0
    if page_size_bytes not in bbolt.PAGE_SIZES:
        raise FactUnreadable("dd or base64 cannot read member/snap/db", remedy=remedy)
    stored, removed_ids = read_membership_buckets(_sparse_file(pages))
    return Membership(member_id, parse_members(member_list), stored, removed_ids)


def _sparse_file(pages: Mapping[int, bytes]) -> bbolt.Source:
    """Return a database file of which only these pages are known. Reading any other page raises `_PageMissing`."""
    page_size_bytes = len(pages[0])

    def pread(length: int, at: int) -> bytes:
        number, offset = divmod(at, page_size_bytes)
        if number not in pages:
            raise _PageMissing(number)
        return pages[number][offset : offset + length]

    return bbolt.Source("member/snap/db", bbolt.MAX_FILE_BYTES, pread)

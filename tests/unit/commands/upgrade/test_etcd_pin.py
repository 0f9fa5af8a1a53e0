"""A pinned etcd, and versions whose removals are unknown."""

from types import SimpleNamespace

import pytest

from orchestrator.commands.upgrade.facts import PinnedEtcd
from orchestrator.commands.upgrade.pinned_etcd import ask_pinned_etcd
from orchestrator.errors import CommandTimedOut
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm import removed_apis
from tests.fakes.services import section
from tests.fakes.situations import CONFIGURATION, V135, V136, V137, at, found, node, only, plane, situation, worker
from tests.fakes.static_pods import static_pod

ANSWERED = PinnedEtcd(parse("3.6.8-0"))


def pinned(tag, *to, answer=ANSWERED, more="", **changes):
    configuration = f"{CONFIGURATION}etcd: {{local: {{imageTag: {tag}{more}}}}}\n"
    return situation(to=to, configuration=configuration, pinned_etcd={"cp1": answer} if answer else {}, **changes)


@pytest.mark.parametrize(
    ("made", "expected"),
    [
        (pinned("3.5.26-0", V136), ["forbidden EtcdPinned"]),
        (pinned("v3.5.26", V135, V136), ["forbidden EtcdPinned"]),
        (pinned("3.5.26-0", V135), ["warning EtcdPinned"]),
        (pinned("3.6.5-0", V136), ["warning EtcdPinned"]),
        (pinned("3.6.8-0", V136), []),
        (pinned("3.6.8-0", V136, V137), ["warning EtcdPinned", "warning FlagsNotChecked"]),
        (pinned("3.5.26-0", V136, upgrading=("w1",)), []),
        (pinned("3.5.26-0"), []),
        (pinned("site", V136, answer=PinnedEtcd(None, ("--feature-gates",))), ["error EtcdPinned"]),
        (pinned("site", V136, answer=PinnedEtcd(None, why_unchecked="no image")), ["warning FlagsNotChecked"]),
        (pinned("3.7.0-0", V137, answer=None), ["warning FlagsNotChecked"]),
    ],
)
def test_findings_for_a_pinned_tag(made, expected):
    assert sorted(f"{f.severity} {f.check}" for f in found(made, "EtcdPinned", "FlagsNotChecked")) == expected


def test_hint_does_not_let_etcd_skip_a_minor_version():
    assert only(pinned("3.5.26-0", V136), "EtcdPinned").remedy.startswith("remove imageTag")
    assert "a release of 3.6" in only(pinned("3.5.26-0", V137), "EtcdPinned").remedy


@pytest.mark.parametrize(("tag", "count"), [("3.6.8-0", 0), ("3.7.0-0", 1)])
def test_pinned_etcd_keeps_the_flags_that_later_versions_removed(tag, count):
    made = pinned(tag, V137, more=", extraArgs: [{name: experimental-compaction-batch-limit, value: '5'}]")

    assert len(found(made, "RemovedFlags")) == count


def time_out(*_):
    raise CommandTimedOut("timed out", remedy="try again")


@pytest.mark.parametrize(
    ("image", "ask", "why"),
    [("", None, "dry run"), ("other", None, "does not have"), ("etcd", lambda *_: "", "does not run"),
     ("etcd", time_out, "timed out")],
)  # fmt: skip
def test_pinned_etcd_that_cannot_be_asked_is_not_checked(image, ask, why):
    answer = section("etcd-manifest", text=static_pod("etcd", "--name=a", image=image) if image else "")

    assert why in ask_pinned_etcd(SimpleNamespace(ask=ask), plane(images=frozenset({"etcd"})), answer).why_unchecked


@pytest.mark.parametrize(
    ("current", "target", "unknown"),
    [("1.19.6", "1.20.3", "1.20"), ("1.38.1", "1.39.0", "1.39"), ("1.19.4", "1.31.4", "1.20"),
     ("1.20.1", "1.31.4", ""), ("1.39.0", "1.39.1", "")],
)  # fmt: skip
def test_versions_outside_the_tables_are_not_checked(current, target, unknown):
    nodes = tuple(node(name, kubelet_version=current) for name in ("cp1", "w1"))
    made = situation(at(plane(), parse(current)), at(worker(), parse(current)), to=(parse(target),), nodes=nodes)

    assert [f.text.rpartition(" in ")[2] for f in found(made, "RemovalsNotChecked")] == unknown.split()


def test_tables_reach_the_last_version_that_they_claim():
    assert max(removed_apis.GATES) == max(removed_apis.APIS) == removed_apis.KNOWN_MINORS[-1]

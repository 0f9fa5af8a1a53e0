"""Every format shows the failure first, and texts of the run stay text in it."""

import re
from html.parser import HTMLParser
from xml.etree import ElementTree as ET

import pytest
from markdown_it import MarkdownIt

from orchestrator.commands.runs import text
from orchestrator.engine import runs
from orchestrator.engine.plan import Lane, Plan, Wave
from orchestrator.errors import GoalNotReached, Locked
from orchestrator.maintenance.runs.reports import formatting, html, junit, markdown, report
from orchestrator.maintenance.runs.reports.schema import RunWait
from tests.fakes import steps
from tests.unit.maintenance.runs.reports.conftest import drain

HOSTILE = "a|b `c` **d** <script>alert('1')</script> &amp; [e](https://f.example) $g$ ~~h~~ :i: \\ \"k\" \x00\x1b[1m"
SHOWN = HOSTILE.replace("\x00\x1b[1m", "\ufffd")


@pytest.fixture
def hostile(begin):
    """A run whose title, node, error, and output are full of special characters."""
    first, second = (steps.step("node.cordon", HOSTILE, step_id=f"{n}") for n in "01")
    work = begin("cordon-1", Plan("cordon", HOSTILE, (Wave((Lane(HOSTILE, (first, second)),)),)), owner=HOSTILE)
    work.journal.started("0", {})
    path = runs.directory("cordon-1") / "out.log"
    path.write_text(f"$ x\n```\n{HOSTILE}\n````\n# rc=1 after 1 s\n")
    work.journal.command(host=HOSTILE, argv=["echo", HOSTILE], rc=1, took_s=1.0, output="out.log")
    work.journal.failed(GoalNotReached(f"{HOSTILE}\n```\n# second line", remedy=HOSTILE), "0")
    work.journal.close()
    return report.load("cordon-1")


class Page(HTMLParser):
    """The tags and the text of a page."""

    def __init__(self, text):
        super().__init__()
        self.tags, self.text, self.open = {}, "", []
        self.feed(text)

    def handle_starttag(self, tag, attrs):
        self.tags.setdefault(tag, []).append(dict(attrs))
        if tag not in ("meta", "br"):
            self.open.append(tag)

    def handle_endtag(self, tag):
        assert self.open.pop() == tag

    def handle_data(self, data):
        self.text += data


# ---- HTML -------------------------------------------------------------------------------------------------------


def test_html_keeps_texts_as_text_and_loads_nothing(hostile):
    page = Page(html.render(hostile))

    assert page.open == []
    assert set(page.tags) <= {
        "html", "head", "meta", "title", "style", "body", "main", "section", "h1", "span", "div", "pre", "p", "strong",
        "dl", "dt", "dd", "i", "details", "summary", "small", "code", "table", "thead", "tbody", "tr", "th", "td",
    }  # fmt: skip
    assert {name for tags in page.tags.values() for tag in tags for name in tag} <= {
        "lang", "charset", "http-equiv", "content", "name", "class", "style", "title", "open", "tabindex",
        "aria-hidden",
    }  # fmt: skip
    assert page.text.count(SHOWN) >= 5
    assert "url(" not in page.text
    assert "default-src 'none'" in page.tags["meta"][1]["content"]


def test_html_shows_the_failure_first(failed):
    text = Page(html.render(report.load(failed))).text

    assert text.index("n1: 1 of 2 pods left") < text.index("jo@ops") < text.index("PDB shop/web")


def test_the_timeline_has_a_bar_for_each_step_that_started(failed):
    page = Page(html.render(report.load(failed)))

    assert [(bar["class"], bar["style"]) for bar in page.tags["i"]] == [
        ("change", "left:0.00%;width:0.40%"),
        ("failed", "left:0.13%;width:99.87%"),
    ]


def test_a_run_that_started_no_step_has_no_timeline(begin):
    page = Page(html.render(report.load(begin().journal.run)))

    assert "i" not in page.tags


def test_only_nodes_with_a_problem_are_expanded(begin):
    nodes = [f"n{number}" for number in range(3)]
    lanes = tuple(Lane(node, (steps.step("node.cordon", node),)) for node in nodes)
    work = begin("cordon-1", Plan("cordon", "cordon", (Wave(lanes),)))
    work.step("0/n0/node.cordon", 1.0)
    work.journal.started("0/n1/node.cordon", {})

    text = html.render(report.load("cordon-1"))

    assert text.count("<details open>") == 1
    assert "<details open>\n<summary>n1</summary>" in text


def test_html_has_commands_on_hosts_that_are_not_nodes(begin):
    work = begin()
    work.command("backup.example", ["df"], 0, "")

    assert "<summary>backup.example: 1 command</summary>" in html.render(report.load(work.journal.run))


# ---- Markdown ---------------------------------------------------------------------------------------------------


def test_markdown_keeps_texts_as_text(hostile):
    tokens = MarkdownIt("commonmark").enable(["table", "strikethrough"]).parse(markdown.render(hostile))
    inline = [token for token in tokens if token.type == "inline"]
    blocks = [token.content for token in tokens if token.type == "fence"]

    assert {child.type for token in inline for child in token.children} == {"text", "code_inline"}
    assert "".join(child.content for child in inline[0].children) == f"{SHOWN}: failed"
    assert blocks == [f"{SHOWN}\n```\n# second line\n", f"```\n{SHOWN}\n````\n"]
    cells = ["".join(child.content for child in token.children) for token in inline if token.level == 4]
    assert cells.count(SHOWN) == 2
    assert len(cells) == 2 + 2 * len(formatting.facts(hostile)) + 6 * 3


def test_markdown_shows_the_failure_first(failed):
    lines = markdown.render(report.load(failed)).splitlines()

    assert lines[:6] == ["# drain n1: failed", "", "```text", "n1: 1 of 2 pods left", "```", ""]
    assert "| n1 | cordon | finished | 10:00:00 | 0.2s |  |" in lines
    assert re.search(r"\| 2m30s \| .*PDB shop/web.*shop/web-1", lines[-1])


# ---- JUnit ------------------------------------------------------------------------------------------------------


def test_junit_is_valid_xml_with_a_test_case_for_each_step(hostile):
    suite = ET.fromstring(junit.render(hostile))

    assert (suite.tag, suite.get("name"), suite.get("tests")) == ("testsuite", SHOWN, "2")
    assert (suite.get("failures"), suite.get("skipped")) == ("1", "1")
    failed, pending = suite.findall("testcase")
    assert (failed.get("classname"), failed.get("name")) == (SHOWN, "cordon")
    assert failed.find("failure").get("message") == SHOWN
    assert failed.find("failure").text == f"{SHOWN}\n```\n# second line\n\n```\n{SHOWN}\n````"
    assert pending.get("name") == "cordon (2)"  # GitLab counts cases of one name once
    assert pending.find("skipped").get("message") == "not started"


def test_junit_is_valid_xml_with_the_raw_error_of_a_rehearsal(hostile):
    hostile.nodes = []
    hostile.error = HOSTILE

    suite = ET.fromstring(junit.render(hostile))

    assert suite.findtext("testcase/failure") == SHOWN


def test_junit_has_a_failure_for_a_run_that_failed_outside_of_its_steps(begin):
    work = begin()
    work.journal.failed(Locked("jo@ops holds the lock", remedy="wait"))
    work.journal.close()

    suite = ET.fromstring(junit.render(report.load(work.journal.run)))

    assert (suite.get("tests"), suite.get("failures")) == ("3", "1")
    assert suite.find("testcase/failure").text == "jo@ops holds the lock"


def test_junit_reports_what_a_step_waited_for(failed):
    suite = ET.fromstring(junit.render(report.load(failed)))

    assert re.search("2m30s.*PDB shop/web.*shop/web-1", suite.findtext("testcase/system-out"))


def test_junit_has_the_steps_of_a_playbook_s_commands(begin):
    parent = begin("play-1")
    child = begin("drain-2", playbook=("play-1", "play-x 0/step 1 (drain)/playbook.command"))
    for work in (parent, child):
        work.journal.close()

    suite = ET.fromstring(junit.render(report.load("play-1")))

    assert suite.get("tests") == "4"


# ---- availability ---------------------------------------------------------------------------------------------


def short(name="shop/web", ready=2, wanted=3, budget=""):
    return {"name": name, "ready": ready, "wanted": wanted, "budget": budget}


@pytest.fixture
def upgraded(begin):
    """Gives the report of an upgrade during which these were below their replicas, for 41 s each."""

    def made(*below, before=(), kind="Deployment"):
        work = begin("upgrade-1", drain(title="upgrade to v1.37.2"))
        work.emit("availability.started", kinds=[kind])
        work.emit("availability.watched", kind=kind, below=list(before))
        for each in below:
            work.emit("availability.below", kind=kind, **each)
        work.clock.sleep(41)
        work.emit("availability.ended")
        return report.load("upgrade-1")

    return made


def test_the_text_has_what_fell_below_its_replicas_the_worst_first(upgraded, screen):
    found = upgraded(short(budget="web"), short("shop/db", 0, 1), before=[short("shop/old", 1, 2)])

    assert text.render(found) == screen


def test_a_run_during_which_nothing_fell_says_so_and_has_no_table(upgraded):
    shown = text.render(upgraded())

    assert "no workload" in shown
    assert "LOWEST" not in shown


def test_a_run_that_nobody_watched_says_nothing_of_workloads(failed):
    found = report.load(failed)

    assert (found.availability, found.unwatched_s) == (None, None)
    assert "  workloads " not in text.render(found)


def test_time_in_which_nobody_watched_is_named(begin):
    work = begin("upgrade-1")
    work.emit("availability.started", kinds=["PodDisruptionBudget"])
    work.emit("availability.watched", kind="PodDisruptionBudget", below=[])
    work.emit("availability.below", kind="PodDisruptionBudget", **short(wanted=3))
    work.emit("availability.unwatched", kind="PodDisruptionBudget", why="no answer", silent_s=0.0)
    work.clock.sleep(30)
    work.emit("availability.ended")

    assert re.search("1 PDB.*30s", formatting.availability_summary(report.load("upgrade-1")))


def test_a_long_list_is_cut_with_its_count_for_people_and_whole_for_programs(upgraded):
    found = upgraded(*(short(f"shop/web-{number:02}") for number in range(formatting.MAX_SHORTAGES + 5)))

    for form in (text, markdown, junit):
        shown = form.render(found)
        assert shown.count("shop/web-") == formatting.MAX_SHORTAGES
        assert "… and 5 more" in shown
    assert len(found.availability) == formatting.MAX_SHORTAGES + 5
    folded = html.render(found)
    assert folded.count("<td>shop/web-") == formatting.MAX_SHORTAGES + 5
    assert re.search(r"<details>\n<summary>[^<]*25</summary>", folded)


def test_names_of_workloads_stay_text_in_every_format(upgraded):
    found = upgraded(short(HOSTILE, budget=HOSTILE))

    page = Page(html.render(found))
    assert page.open == []
    assert page.text.count(SHOWN) == 3
    tokens = MarkdownIt("commonmark").enable(["table", "strikethrough"]).parse(markdown.render(found))
    inline = [token for token in tokens if token.type == "inline"]
    assert {child.type for token in inline for child in token.children} == {"text", "code_inline"}
    cells = ["".join(child.content for child in token.children) for token in inline]
    assert f"{SHOWN} (PDB {SHOWN})" in cells
    suite = ET.fromstring(junit.render(found))
    assert suite.findtext("system-out") == f"Deployment {SHOWN} (PDB {SHOWN}): 2 of 3 for 41s"


def test_junit_has_the_workloads_of_a_playbook_s_commands(begin):
    begin("play-1")
    upgrade = begin("upgrade-2", playbook=("play-1", "play-x 0/step 1 (upgrade)/playbook.command"))
    upgrade.emit("availability.started", kinds=["Deployment"])
    upgrade.emit("availability.watched", kind="Deployment", below=[])
    upgrade.emit("availability.below", kind="Deployment", **short())

    suite = ET.fromstring(junit.render(report.load("play-1")))

    assert suite.findtext("system-out") == "Deployment shop/web: 2 of 3 for 0.0s"


# ---- words ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("seconds", "shown"),
    [(0.04, "0.0s"), (9.94, "9.9s"), (41.2, "41s"), (59.7, "1m"), (192, "3m12s"), (7500, "2h5m")],
)
def test_time_spans_are_in_their_largest_units(seconds, shown):
    assert formatting.format_duration(seconds) == shown


def test_many_pods_are_only_counted():
    waited = RunWait("no room; not Ready: a", "", ["a", "b", "c"], count=9, start_s=0, took_s=60)

    assert formatting.describe_wait(waited, details=False) == "waited 1m: no room (9 pods)"


def test_timeline_claims_all_ready_only_for_a_workload_that_was_seen_to_be(begin, clock):
    def page_of(run, *events):
        work = begin(run)
        work.journal.started("0/n1/node.cordon", {})
        work.emit("availability.started", kinds=["Deployment", "PodDisruptionBudget"])
        work.emit("availability.watched", kind="PodDisruptionBudget", below=[])
        for name, fields in events:
            work.emit(name, **fields)
        work.emit("availability.moving", pod="shop/web-1", deployment="shop/web")
        clock.sleep(30)
        work.emit("availability.ended")
        return Page(html.render(report.load(run))).text

    low_before = ("availability.watched", {"kind": "Deployment", "below": [short(ready=1)]})

    assert "1 of 3, as before" in page_of("drain-1", low_before)
    unwatched = page_of("drain-2")
    assert "not watched" in unwatched
    assert not re.search("all Ready|no downtime|No workload", unwatched)


def test_timeline_has_api_downtime_and_the_ready_pods_of_each_affected_workload(begin, clock):
    work = begin("upgrade-1")
    work.journal.started("0/n1/node.cordon", {})
    for after_s, event, fields in [
        (0, "started", {"kinds": ["Deployment"]}),
        (0, "watched", {"below": []}),
        (10, "unwatched", {"why": "refused", "silent_s": 0.0, "api_down": True}),
        (20, "watched", {"below": []}),
        (0, "unwatched", {"why": "forbidden", "silent_s": 0.0, "api_down": False}),
        (10, "watched", {"below": []}),
        (0, "moving", {"pod": "shop/cache-1", "deployment": "shop/cache"}),
        (10, "below", short(ready=1, wanted=2)),
        (25, "below", short(ready=0, wanted=2)),
        (25, "ended", {}),
    ]:
        clock.sleep(after_s)
        work.emit(f"availability.{event}", kind="Deployment", **fields)
    work.journal.finished("0/n1/node.cordon", "changed")

    page = Page(html.render(report.load("upgrade-1")))

    assert [(bar["class"], bar["style"]) for bar in page.tags["i"][1:]] == [
        ("failed", "left:10.00%;width:20.00%"),
        ("short", "left:50.00%;width:25.00%;height:50%"),
        ("failed", "left:75.00%;width:25.00%;height:100%"),
        *[("unknown", "left:10.00%;width:20.00%")] * 2,
    ]
    assert "Downtime: shop/web." in page.text
    assert "shop/cacheall Ready" in page.text


@pytest.mark.parametrize("form", [html, markdown])
def test_the_runs_of_a_playbook_s_commands_follow_in_sections_of_their_own(begin, form):
    begin("play-1", drain(title="play Night"))
    begin("drain-2", drain(title="drain n2"), playbook=("play-1", "play-x 0/step 1 (drain)/playbook.command"))

    shown = form.render(report.load("play-1"))

    assert re.search(r"(?:# |<h1>)play Night(?s:.*)(?:\n## |\n<h2>)drain n2", shown)

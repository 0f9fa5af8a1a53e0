"""The pages of the manual that are installed with the program: list, read and search them."""

from __future__ import annotations

import difflib
import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from orchestrator.messages import suggest

#: Directory of `docs` -> its heading in the list of topics.
PARTS = {".": "Get started", "how-to": "How-to guides", "concepts": "Concepts", "reference": "Reference"}
#: Topics of earlier releases -> the page that covers them now.
OLD_TOPICS = {
    "backups": "backup-storage",
    "custom-checks": "health-checks",
    "drain-apis": "drain-details",
    "errors": "troubleshooting",
    "etcd": "backup",
    "etcd-snapshots": "recover-objects",
    "k3s-and-rke2": "support",
    "kubectl-differences": "zero-downtime",
    "new-nodes": "nodes",
    "performance": "measurements",
    "strategies": "upgrade-strategies",
    "upgrade-trial": "rollback",
    "upgrade-try-data": "testing-first",
    "upgrade-variants": "upgrade",
}
#: These pages mention everything, so a search only lists them if no other page matches.
_SEARCHED_LAST = frozenset({"commands", "measurements", "output"})
#: A relative Markdown link, `[text](path#anchor)`. The groups are the text and the path.
_LINK = re.compile(r"\[([^\]]+)\]\((?!https?:)([^)#]*)(?:#[^)]*)?\)")
_MAX_RESULTS = 5
_TITLE_WEIGHT = 100


@dataclass(frozen=True, slots=True)
class ManualPage:
    """One page."""

    topic: str
    part: str  # a value of PARTS
    markdown: str

    @property
    def title(self) -> str:
        """The page's first heading."""
        return self.markdown.partition("\n")[0].removeprefix("# ").replace("`", "")

    def with_help_commands(self) -> str:
        """Return the Markdown with each link to another page replaced by the command that shows it."""
        return _LINK.sub(_as_command, self.markdown)


@cache
def pages() -> dict[str, ManualPage]:
    """Return all pages for operators, by topic."""
    package = Path(__file__).parents[2]
    installed = package / "docs"
    docs = installed if installed.exists() else package.parent / "docs"  # in a checkout
    return {
        path.stem: ManualPage(path.stem, part, path.read_text(encoding="utf-8"))
        for directory, part in PARTS.items()
        for path in sorted((docs / directory).glob("*.md"))
    }


def find_page(topic: str) -> ManualPage | None:
    """Return the page of a topic, which may be spelled as in an earlier release."""
    return pages().get(OLD_TOPICS.get(topic.lower(), topic.lower()))


def search(query: str) -> list[ManualPage]:
    """Return the pages that contain all words of the query, best first; if none does, those with a similar name."""
    stems = [word.removesuffix("s") for word in query.split()]
    patterns = [re.compile(rf"\b{re.escape(stem)}", re.IGNORECASE) for stem in stems]

    def score(page: ManualPage) -> int:
        in_title = sum(bool(pattern.search(f"{page.topic} {page.title}")) for pattern in patterns)
        mentions_of_rarest_word = min(len(pattern.findall(page.markdown)) for pattern in patterns)
        return in_title * _TITLE_WEIGHT + mentions_of_rarest_word

    matching = [page for page in pages().values() if all(pattern.search(page.markdown) for pattern in patterns)]
    preferred = [page for page in matching if page.topic not in _SEARCHED_LAST]
    if patterns and matching:
        return sorted(preferred or matching, key=score, reverse=True)[:_MAX_RESULTS]
    return [pages()[topic] for topic in difflib.get_close_matches(query.lower(), pages())]


def _as_command(link: re.Match[str]) -> str:
    text, target = link[1], Path(link[2])
    if target.suffix != ".md" or target.stem not in pages():
        return text
    command = f"`{suggest.orchestrator('help', target.stem)}`"
    return command if text.endswith(target.name) else f"{text} ({command})"

"""The pages of the manual that are installed with the program: list, read and search them."""

from __future__ import annotations

import difflib
import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from orchestrator.local.paths import exists
from orchestrator.messages import suggest

#: The file in `docs` that links every page. Its headings and its order are those of the list of topics.
INDEX = "README.md"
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
_ANY_LINK = re.compile(r"\[([^\]]+)\]\([^)]*\)")
#: Between two paragraphs, list items or sentences.
_SENTENCE_BOUNDARY = re.compile(r"\n\n|\n(?=- |\d+\. )|(?<=[a-z`)]\.)\s+")
_MAX_RESULTS = 5
_MAX_LINES = 2
_TITLE_WEIGHT = 100


@dataclass(frozen=True, slots=True)
class ManualPage:
    """One page."""

    topic: str
    part: str  # its heading in the index
    markdown: str

    @property
    def title(self) -> str:
        """The page's first heading."""
        return self.markdown.partition("\n")[0].removeprefix("# ").replace("`", "")

    def with_help_commands(self) -> str:
        """Return the Markdown with each link to another page replaced by the command that shows it."""
        return _LINK.sub(_as_command, self.markdown)

    def matching_lines(self, query: str) -> list[str]:
        """Return the sentences, table rows or lines of code that best match a query, as plain text."""
        patterns = _patterns(query)

        def relevance(line: str) -> tuple[bool, int]:
            return _defines(line, query), sum(bool(pattern.search(line)) for pattern in patterns)

        matching = [line for line in self._lines() if any(pattern.search(line) for pattern in patterns)]
        best = sorted(dict.fromkeys(matching), key=relevance, reverse=True)[:_MAX_LINES]
        return [line.removeprefix("| ").removesuffix(" |") for line in best]

    def _lines(self) -> list[str]:
        """Return the sentences, then the table rows and lines of code. Headings are left out."""
        text = _ANY_LINK.sub(r"\1", self.markdown).replace("**", "")
        prose, rows_and_code = [], []
        in_fence = False
        for line in text.splitlines():
            if line.startswith("```"):
                in_fence = not in_fence
            elif in_fence or line.startswith(("    ", "| ")):
                rows_and_code.append(line)
            elif not line.startswith(("#", "<!--", "|-")):
                prose.append(line)
        sentences = _SENTENCE_BOUNDARY.split("\n".join(prose))
        return [" ".join(line.split()).removeprefix("- ") for line in (*sentences, *rows_and_code)]


@cache
def pages() -> dict[str, ManualPage]:
    """Return all pages for operators, by topic, in the order of the index."""
    package = Path(__file__).parents[2]
    installed = package / "docs"
    docs = installed if exists(installed) else package.parent / "docs"  # in a checkout
    _introduction, *sections = (docs / INDEX).read_text(encoding="utf-8").split("\n## ")
    found = {}
    for section in sections:
        part = section.partition("\n")[0]
        for _text, target in _LINK.findall(section):
            path = docs / target
            found[path.stem] = ManualPage(path.stem, part, path.read_text(encoding="utf-8"))
    return found


def find_page(topic: str) -> ManualPage | None:
    """Return the page of a topic, which may be spelled as in an earlier release."""
    return pages().get(OLD_TOPICS.get(topic.lower(), topic.lower()))


def search(query: str) -> list[ManualPage]:
    """Return the pages that contain all words of the query, best first; if none does, those with a similar name."""
    patterns = _patterns(query)

    def score(page: ManualPage) -> int:
        in_title = sum(bool(pattern.search(f"{page.topic} {page.title}")) for pattern in patterns)
        mentions_of_rarest_word = min(len(pattern.findall(page.markdown)) for pattern in patterns)
        has_entry = any(_defines(line, query) for line in page.markdown.splitlines())
        return (in_title + has_entry) * _TITLE_WEIGHT + mentions_of_rarest_word

    matching = [page for page in pages().values() if all(pattern.search(page.markdown) for pattern in patterns)]
    preferred = [page for page in matching if page.topic not in _SEARCHED_LAST]
    if patterns and matching:
        return sorted(preferred or matching, key=score, reverse=True)[:_MAX_RESULTS]
    return [pages()[topic] for topic in difflib.get_close_matches(query.lower(), pages())]


def _patterns(query: str) -> list[re.Pattern[str]]:
    """Return a pattern for each word of a query, which matches the start of a word, in the singular or plural."""
    stems = [word.removesuffix("s") for word in query.split()]
    return [re.compile(rf"(?<!\w){re.escape(stem)}", re.IGNORECASE) for stem in stems]


def _defines(line: str, query: str) -> bool:
    """Return whether a line is a table row for exactly this name, such as that of a check or a term."""
    if not line.startswith("| "):
        return False
    first_cell = _ANY_LINK.sub(r"\1", line.split("|")[1])
    return first_cell.strip(" `").lower() == query.lower()


def _as_command(link: re.Match[str]) -> str:
    text, target = link[1], Path(link[2])
    if target.suffix != ".md" or target.stem not in pages():
        return text
    command = f"`{suggest.orchestrator('help', target.stem)}`"
    return command if text.endswith(target.name) else f"{text} ({command})"

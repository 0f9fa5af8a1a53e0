"""Find the parts of a health check that rule each other out, in any cluster. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from orchestrator.kube import wait_for
from orchestrator.kube.selectors import parse_selector
from orchestrator.maintenance.custom_checks.matchers import contradicted_label, parse_matcher
from orchestrator.maintenance.custom_checks.model import HealthCheck


def contradictions(check: HealthCheck) -> Iterator[tuple[str, str]]:
    """Yield the key of each contradiction, and what is wrong."""
    if label := contradicted_label([parse_matcher(text) for text in check.matchers]):
        hint = f'for alternatives, write `{label}=~"a|b"`'
        yield "matchers", f"an alert must match all of them, but no value of `{label}` does; {hint}"
    if label := _contradicted_key(check.selector):
        yield "selector", f"no value of `{label}` matches all of it; for alternatives, write `{label} in (a,b)`"
    wanted = {text.lower() for text in check.wait_for}
    if wait_for.DELETE in wanted and (len(wanted) > 1 or check.unless):
        yield "for", "`delete` cannot be combined with other conditions, or with `unless`"
    if wanted == {wait_for.CREATE} and check.optional:
        yield "optional", "with `for: create`, the check could never fail"
    for key, texts in (("for", check.wait_for), ("unless", check.unless)):
        if subject := _with_two_values(wait_for.requirements(texts)):
            yield key, f"all items must hold at once, but they need different values of {subject}"


def _contradicted_key(selector: str) -> str:
    requirements = parse_selector("selector", selector).expressions
    for each in requirements:
        related = [other for other in requirements if other.key == each.key]
        possible = (all(other.holds({each.key: value}) for other in related) for value in each.values)
        if each.operator == "In" and not any(possible):
            return each.key
    return ""


def _with_two_values(requirements: Iterable[wait_for.Requirement]) -> str:
    first: dict[str, str] = {}
    for each in requirements:
        if isinstance(each, wait_for.StatusCondition):
            subject, value = f"the condition `{each.name.casefold()}`", each.status.casefold()
        else:
            subject, value = each.path.text, each.value or ""
        if value and first.setdefault(subject, value) != value:
            return subject
    return ""

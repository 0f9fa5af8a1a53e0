"""Find the parts of a health check that rule each other out, in any cluster. Pure.

Such a check could never pass or never fail, as with `selector: app=a,app=b`. So it is reported as a mistake when the
user's file is read. `for` and `unless` are lists of conditions in the syntax of `kubectl wait --for`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from orchestrator.kube import wait_for
from orchestrator.kube.selectors import Requirement, parse_selector
from orchestrator.maintenance.health.custom.matchers import contradicted_label, parse_matcher
from orchestrator.maintenance.health.custom.model import HealthCheck


def contradictions(check: HealthCheck) -> Iterator[tuple[str, str]]:
    """Yield the YAML key of each contradiction, and what is wrong."""
    if label := contradicted_label([parse_matcher(text) for text in check.matchers]):
        hint = f'for alternatives, write `{label}=~"a|b"`'
        yield "matchers", f"an alert must match all of them, but no value of `{label}` does; {hint}"
    if label := _contradicted_selector_label(check.selector):
        yield "selector", f"no value of `{label}` matches all of it; for alternatives, write `{label} in (a,b)`"
    wanted = {text.lower() for text in check.wait_for}
    if wait_for.DELETE in wanted and (len(wanted) > 1 or check.unless):
        yield "for", "`delete` cannot be combined with other conditions, or with `unless`"
    if wanted == {wait_for.CREATE} and check.optional:
        yield "optional", "with `for: create`, the check could never fail"
    for key, texts in (("for", check.wait_for), ("unless", check.unless)):
        if subject := _contradicted_subject(wait_for.requirements(texts)):
            yield key, f"all items must hold at once, but they need different values of {subject}"


def _contradicted_selector_label(selector: str) -> str:
    """Return a label for which no value meets the whole selector, as in `app=a,app=b`; "" if there is none."""
    requirements = parse_selector("selector", selector).expressions
    for requirement in requirements:
        if requirement.operator == "In" and not _allows_any(requirements, requirement.key, requirement.values):
            return requirement.key
    return ""


def _allows_any(requirements: Iterable[Requirement], label: str, values: Iterable[str]) -> bool:
    """Return whether one of the values meets every requirement for the label."""
    related = [requirement for requirement in requirements if requirement.key == label]

    def is_allowed(value: str) -> bool:
        return all(requirement.holds({label: value}) for requirement in related)

    return any(is_allowed(value) for value in values)


def _contradicted_subject(requirements: Iterable[wait_for.Requirement]) -> str:
    """Return a condition or field that is required to have two different values; "" if there is none."""
    first_values: dict[str, str] = {}
    for requirement in requirements:
        if isinstance(requirement, wait_for.StatusCondition):
            subject = f"the condition `{requirement.name.casefold()}`"
            value = requirement.status.casefold()
        else:
            subject = requirement.path.text
            value = requirement.value or ""
        # A JSONPath without a value only has to exist, which contradicts nothing.
        if value and value != first_values.setdefault(subject, value):
            return subject
    return ""

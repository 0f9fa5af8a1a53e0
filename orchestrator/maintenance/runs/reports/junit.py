"""A report as JUnit XML, which CI systems show as tests: a test case for each step.

Source: junit-10.xsd of the xUnit plugin of Jenkins.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from xml.etree import ElementTree as ET

from orchestrator.maintenance.runs.reports import formatting
from orchestrator.maintenance.runs.reports.report import printable_run
from orchestrator.maintenance.runs.reports.schema import RunDetails, RunStep

#: State of a step that was not carried out -> why.
_SKIP_REASONS = {
    "skipped": "nothing to do",
    "pending": "not started",
    "running": "still running",
    "stopped": "stopped before it finished",
}


def render(run: RunDetails) -> str:
    """Return the report as XML. The steps of a playbook's commands follow the steps of the playbook."""
    run = printable_run(run)  # XML allows no control characters, and a rehearsal's error is raw output
    cases = list(_cases(run))
    _number_duplicates(cases)
    suite = ET.Element(
        "testsuite",
        name=run.title,
        tests=str(len(cases)),
        failures=str(sum(case.find("failure") is not None for case in cases)),
        errors="0",
        skipped=str(sum(case.find("skipped") is not None for case in cases)),
        time=f"{run.took_s or 0:.3f}",
        timestamp=run.started.removesuffix("Z"),
        hostname=run.machine,
    )
    properties = ET.SubElement(suite, "properties")
    for label, value in formatting.facts(run):
        # As in JSON, the state is the stored one, such as `released`, and not its wording for the screen.
        ET.SubElement(properties, "property", name=label, value=run.state if label == "state" else value)
    suite.extend(cases)
    if shortages := "\n".join(_shortages(run)):
        ET.SubElement(suite, "system-out").text = shortages
    ET.indent(suite)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{ET.tostring(suite, encoding="unicode")}\n'


def _number_duplicates(cases: list[ET.Element]) -> None:
    """Number cases with the same class and name. GitLab counts them once: gitlab-org/gitlab#237920."""
    seen: Counter[tuple[str, str]] = Counter()
    for case in cases:
        name = case.get("name", "")
        key = case.get("classname", ""), name
        seen[key] += 1
        if seen[key] > 1:
            case.set("name", f"{name} ({seen[key]})")


def _shortages(run: RunDetails) -> Iterator[str]:
    """Yield a line for each workload that had too few Ready pods, including in the runs of a playbook's commands."""
    rows, more = formatting.shortages(run.availability or ())
    yield from (f"{kind} {name}: {lowest} for {took}" for lowest, took, kind, name in rows)
    if more:
        yield more
    for child in run.runs:
        yield from _shortages(child)


def _cases(run: RunDetails) -> Iterator[ET.Element]:
    for node in run.nodes:
        for step in node.steps:
            yield _case(run, node.name, step)
    # A run that failed outside of its steps needs a failed test case too.
    if run.error and run.state == "failed" and not any(step.error for node in run.nodes for step in node.steps):
        yield _add_failure(ET.Element("testcase", classname=run.id, name=run.title, time="0.000"), run.error, output="")
    for child in run.runs:
        yield from _cases(child)


def _case(run: RunDetails, node: str, step: RunStep) -> ET.Element:
    case = ET.Element("testcase", classname=node, name=formatting.step_name(step), time=f"{step.took_s or 0:.3f}")
    if step.state == "failed":
        output = "\n".join(command.output for command in formatting.failed_commands(run) if command.host == node)
        _add_failure(case, step.error, output)
    elif step.state in _SKIP_REASONS:
        ET.SubElement(case, "skipped", message=_SKIP_REASONS[step.state])
    if step.waits:
        ET.SubElement(case, "system-out").text = "\n".join(formatting.describe_waits(step))
    return case


def _add_failure(case: ET.Element, error: str, output: str) -> ET.Element:
    """Add a failure to a test case. `output` is that of a failed command."""
    failure = ET.SubElement(case, "failure", message=error.partition("\n")[0])
    failure.text = "\n\n".join(text for text in (error, output) if text)
    return case

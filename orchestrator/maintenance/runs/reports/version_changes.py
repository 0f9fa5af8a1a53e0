"""Find the versions of a node's components and packages before and after a run."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Any

from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import Step
from orchestrator.maintenance.runs.reports.schema import RunVersion

#: Action of an upgrade -> the component that it upgrades.
COMPONENTS = {"kubeadm.upgrade": "kube-apiserver", "kubelet.upgrade": "kubelet", "packages.downgrade": "kubelet"}


def component_versions(
    contents: Contents, steps: Iterable[Step[Any]], *, finished_ids: Container[str]
) -> list[RunVersion]:
    """Return the versions before the first upgrade of each component, and after the last that is finished."""
    versions: dict[str, RunVersion] = {}
    for step in steps:
        facts = contents.history.get(step.id, {})
        component = _changed_component(step)
        # A step records either the one version that was running, or a version for each component.
        before = facts.get("running") or facts.get("components", {}).get(component)
        if component and before:
            version = versions.setdefault(
                component, RunVersion(component=component, before=_version(before), after=None)
            )
            if step.id in finished_ids:
                version.after = _version(step.params["version"])
    return list(versions.values())


def _changed_component(step: Step[Any]) -> str:
    """Return the component whose version a step changes; "" if there is none."""
    component: str = step.params["component"] if step.action == "service.switch" else COMPONENTS.get(step.action, "")
    return component


def package_versions(
    contents: Contents, steps: Iterable[Step[Any]], *, started_ids: Container[str], finished_ids: Container[str]
) -> list[RunVersion]:
    """Return the packages that the run was to install, with the versions before."""
    packages = {}
    for step in steps:
        if step.action == "system.install" and step.id in started_ids:
            facts = contents.history.get(step.id, {})
            before = dict(package.split("=", 1) for package in facts.get("versions", ()))
            for update in step.params["updates"]:
                name, version = update.split("=", 1)
                after = version if step.id in finished_ids else None
                packages[name] = RunVersion(component=name, before=before.get(name, ""), after=after)
    return list(packages.values())


def _version(text: str) -> str:
    return f"v{text.removeprefix('v')}"

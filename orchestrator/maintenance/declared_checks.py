"""Find the checks that a command declares, and read its `--accept` with them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cache
from importlib import import_module
from pkgutil import iter_modules

from orchestrator.accepting import accepted_names
from orchestrator.features import features
from orchestrator.maintenance.preflight import Check


def checks_in(module_name: str) -> Iterator[Check]:
    """Yield the checks that a module declares or imports by name; for a package, those of the modules in it."""
    module = import_module(module_name)
    yield from (value for value in vars(module).values() if isinstance(value, Check))
    for child in iter_modules(getattr(module, "__path__", ())):
        if not child.ispkg:
            yield from checks_in(f"{module_name}.{child.name}")


@cache
def acceptable_checks(command: str) -> tuple[Check, ...]:
    """Return the checks that `--accept` can override in a command, such as `etcd restore`, sorted by name."""
    modules = next(each.checks for feature in features() for each in feature.commands if each.name == command)
    checks = {check for module in modules for check in checks_in(f"orchestrator.{module}") if check.can_be_accepted}
    return tuple(sorted(checks, key=lambda check: check.name))


def parse_accept(command: str, values: Iterable[str] | None, *, runs_kubeadm: bool = False) -> tuple[str, ...]:
    """Return the checks that `--accept` names, spelled as declared. Raise BadUsage if the command has no such check.

    Checks with a subject are left out: read them with `accepted_subjects`. If the command `runs_kubeadm`, any other
    name is kept as typed: it may be one of kubeadm's own checks, of which there is no list.
    """
    if not values:
        return ()
    checks = acceptable_checks(command)
    return accepted_names(
        values,
        known=[check.name for check in checks if not check.subject],
        with_subject=[check.name for check in checks if check.subject],
        keep_unknown=runs_kubeadm,
    )

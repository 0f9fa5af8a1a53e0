"""The versions of containerd that a host can get, and whether one accepts the host's configuration. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.nodes.updates.facts import APT_INSTALL, UPDATES_UNAVAILABLE, Update, summarize_failure
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.shell import script

CONTAINERD_CONFIG = Check(
    "ContainerdConfig",
    Severity.FORBIDDEN,
    "a new containerd rejects a host's configuration; a warning if that could not be tested",
    also=(Severity.WARNING,),
)

#: The argument is the package.
CONTAINERD_VERSIONS = define("containerd versions", script(__file__, "containerd_versions.sh"), 300.0)
#: The arguments are the package and its version. `parse_trial` parses the answer.
TRY_CONTAINERD = define("try containerd", script(__file__, "try_containerd.sh"), 900.0)

_PACKAGES = ("containerd", "containerd.io", "moby-containerd")
_LOGGED_ERROR = re.compile(r'error="((?:[^"\\]|\\.)*)"')


@dataclass(frozen=True, slots=True)
class ContainerdTrial:
    """The result of trying a version on a host."""

    updates: tuple[str, ...]  # `NAME=VERSION` of the package, and with apt of the dependencies that change with it
    findings: tuple[Finding, ...]


def upstream_version(package_version: str) -> Version | None:
    """Return containerd's version in that of a package, such as `1:1.6.20~ds1-1`."""
    return parse(re.split(r"[-~+]", package_version.rpartition(":")[2])[0])


def smallest_upgrade(offered: Iterable[str], needed: Version) -> str:
    """Return the newest package version of the oldest minor version that suffices; "" if there is none."""
    sufficient = {text: version for text in offered if (version := upstream_version(text)) and version >= needed}
    # Of several revisions, `min` returns the first, which is the newest.
    return min(sufficient, key=lambda text: (sufficient[text].major_minor, -sufficient[text].patch), default="")


def changes_minor_version(update: Update) -> bool:
    """Return whether an update takes containerd to another minor version, which may read its settings differently."""
    old, new = upstream_version(update.old), upstream_version(update.new)
    return update.name in _PACKAGES and old is not None and new is not None and old.major_minor != new.major_minor


def parse_trial(node: str, package: str, version: str, answer: str) -> ContainerdTrial:
    """Parse the answer of `TRY_CONTAINERD`."""
    parts = sections(answer)
    simulated = parts["simulated"][0]
    versions = {name: new for name, _, new, _, _ in APT_INSTALL.findall(simulated.text)} | {package: version}
    updates = tuple(f"{name}={new}" for name, new in versions.items())
    subject = f"{package} {upstream_version(version)}".replace(" v", " ")
    if "works" in parts:
        return ContainerdTrial(updates, ())
    if simulated.fields != ("0",):
        text = f"{subject} cannot be installed: {summarize_failure(simulated.text)}"
        remedy = f"to see why, run `apt-get -s install {package}={version}` or `dnf upgrade {package}` on {node}"
        finding = UPDATES_UNAVAILABLE.finding(node, text, remedy)
    elif "rejected" in parts:
        path = " ".join(parts["rejected"][0].fields)
        reason = _first_error(parts.text("rejected"))
        text = f"{subject} would not run pods with {path}: {reason}"
        finding = CONTAINERD_CONFIG.finding(node, text, _config_remedy(node, path, reason))
    else:
        text = f"{subject} was not tested with the host's configuration: {parts.text('unchecked')}"
        remedy = "compare the configuration with https://containerd.io/releases/#deprecated-features"
        finding = CONTAINERD_CONFIG.finding(node, text, remedy, severity=Severity.WARNING)
    return ContainerdTrial(updates, (finding,))


def _first_error(log: str) -> str:
    """Return the cause from containerd's log. Later lines are about plugins that depend on the failed one."""
    line = log.partition("\n")[0]
    logged = _LOGGED_ERROR.search(line)
    reason = logged[1].replace('\\"', '"') if logged else line.removeprefix("containerd: ")
    return reason or "its CRI plugin is not loaded"


def _config_remedy(node: str, path: str, reason: str) -> str:
    if "`mirrors`" in reason:  # Source: containerd#12612, and `docs/hosts.md`.
        return (
            f"on {node}, move the mirrors from {path} to hosts.toml files, and set `config_path`: "
            "https://github.com/containerd/containerd/blob/main/docs/hosts.md"
        )
    return f"fix {path} on {node}, then run this command again"

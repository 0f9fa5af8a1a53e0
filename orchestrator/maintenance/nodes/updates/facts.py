"""The queries for a host's pending updates, and their parsers. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from orchestrator.cluster.facts.packages import parse_installed
from orchestrator.cluster.facts.reboot import parse_reboot
from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.engine.plan import StepFacts
from orchestrator.errors import BadUsage, CommandFailed, FactUnreadable
from orchestrator.maintenance.nodes.updates.disk_space import space_findings
from orchestrator.maintenance.nodes.updates.dnf_table import dnf_rows, download_sizes
from orchestrator.maintenance.nodes.updates.package_kinds import KEPT_BACK, is_disruptive, requires_reboot
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.shell import script

UPDATES_UNAVAILABLE = Check(
    "UpdatesUnavailable",
    Severity.FORBIDDEN,
    "a host has neither apt nor dnf, cannot resolve its updates, or does not know which are security updates",
)

#: All updates, or only security updates. Any other value is a package name.
ALL = "all"
SECURITY = "security"


#: A package's name, or a pattern with `*` and `?`. Source: Debian Policy 5.6.1; rpm allows capitals and `_`, too.
_PACKAGE_NAME = re.compile(r"[A-Za-z0-9*?][A-Za-z0-9+._*?-]*")


#: The output of a maintainer script that failed.
_DPKG_FAILED_SCRIPT = re.compile(
    r"^Setting up [^\n]*\n"
    r"((?:(?!Setting up |dpkg: )[^\n]*\n)*)"  # the lines in between, none of which is from dpkg itself
    r"dpkg: error processing",
    re.MULTILINE,
)
#: How many lines of that output are shown.
_MAX_SCRIPT_LINES = 4
_DNF_NO_MATCH = re.compile(r"^No match for argument: (\S+)$", re.MULTILINE)

#: What a host would install. `query_arguments` returns the arguments.
UPDATES = define("updates", script(__file__, "updates.sh"), 300.0)
#: The state of packages. The arguments are `NAME=VERSION`.
INSTALLED = define("installed", script(__file__, "installed.sh"), 120.0)


@dataclass(frozen=True, slots=True)
class UpdateSelection:
    """Which updates to install. `select` builds one from the command line."""

    packages: tuple[str, ...] = (ALL,)  # `all`, `security`, or names of packages
    exclude: tuple[str, ...] = ()  # packages that are not updated


@dataclass(frozen=True, slots=True)
class Update:
    """One package that gets a newer version."""

    name: str
    old: str  # "" for a new dependency; equal to `new` if an interrupted dpkg has to finish the package
    new: str
    size: int  # the download size in bytes; 0 if the package is cached
    security: bool  # the version comes from a security archive


@dataclass(frozen=True, slots=True)
class HostUpdates:
    """What a host would install for a selection."""

    system: str  # the name of the operating system, such as `Debian GNU/Linux 12 (bookworm)`
    updates: tuple[Update, ...] = ()
    #: Packages that are kept back: held or excluded ones, Kubernetes, and the container runtime.
    kept: tuple[str, ...] = ()
    reboot_pending: bool | None = None  # the host already needs a reboot; None if unknown
    packages_requiring_reboot: tuple[str, ...] = ()
    release: str = ""  # a newer OS release, if the host is locked to an older one
    #: The updates that restart the container runtime, the kubelet or the network.
    disruptive_packages: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()  # why the host cannot be maintained


class _SimulatedUpgrade(NamedTuple):
    """The result of a simulated upgrade."""

    updates: tuple[Update, ...] = ()
    kept_back: tuple[str, ...] = ()
    failure: Finding | None = None


def select(packages: str, exclude: str = "") -> UpdateSelection:
    """Parse the values of `--packages` and `--exclude`, which are comma-separated lists."""
    wanted = _parse_package_names("--packages", packages)
    if not wanted:
        raise BadUsage("--packages is empty", remedy="use `all`, `security`, or names such as `openssl,curl`")
    if len(wanted) > 1 and {ALL, SECURITY} & set(wanted):
        raise BadUsage(
            f'invalid --packages "{packages}": `all` and `security` cannot be combined with other values',
            remedy="use `all`, `security`, or a list of package names",
        )
    return UpdateSelection(wanted, _parse_package_names("--exclude", exclude))


def _parse_package_names(flag: str, text: str) -> tuple[str, ...]:
    stripped = (part.strip() for part in text.split(","))
    names = tuple(dict.fromkeys(name for name in stripped if name))
    for name in names:
        if not _PACKAGE_NAME.fullmatch(name):
            raise BadUsage(f'invalid {flag} "{name}": not a package name', remedy="use names such as `openssl,curl`")
    return names


def query_arguments(selection: UpdateSelection) -> tuple[str, ...]:
    """Return the arguments of `UPDATES` for a selection."""
    excluded = " ".join(selection.exclude)
    kept_back = " ".join(KEPT_BACK)
    is_category = len(selection.packages) == 1 and selection.packages[0] in (ALL, SECURITY)
    mode = selection.packages[0] if is_category else "names"
    package_names = () if is_category else selection.packages
    return (mode, excluded, kept_back, *package_names)


def those_requiring_reboot(names: Iterable[str]) -> tuple[str, ...]:
    """Return the packages whose update only takes effect after a reboot."""
    return tuple(name for name in names if requires_reboot(name))


def parse_updates(node: str, output: str) -> HostUpdates:
    """Parse the answer of `UPDATES`. If the host cannot install the updates, the result has findings."""
    parts = sections(output)
    system = parts.text("system")
    if not system:
        raise FactUnreadable(f"{node} did not report its operating system", remedy=f"check /etc/os-release on {node}")
    package_manager = next(iter(parts["system"][0].fields), None)  # the section's heading has `apt`, `dnf` or nothing
    if package_manager is None:
        text = f"it runs {system}, which has neither apt nor dnf"
        remedy = f"exclude it with --skip-node {node}, and update it with its own tools"
        return HostUpdates(system, findings=(UPDATES_UNAVAILABLE.finding(node, text, remedy),))
    if "failed" in parts:
        why = " ".join(parts.text("failed").split()) or "no reason was given"
        remedy = f"run `{'apt-get update' if package_manager == 'apt' else 'dnf makecache'}` on {node}"
        raise CommandFailed(f"{node}: cannot refresh the package lists: {why}", remedy=remedy)
    lacks_security_metadata = "unmarked" in parts
    if lacks_security_metadata:
        text = "none of its repositories marks security updates"
        finding = UPDATES_UNAVAILABLE.finding(
            node, text, "install all updates instead: --packages all", override_flags=("--packages all",)
        )
        return HostUpdates(system, findings=(finding,))
    updates, kept, failure = _parse_apt(node, parts) if package_manager == "apt" else _parse_dnf(node, parts)
    if failure:
        return HostUpdates(system, findings=(failure,))
    names = [update.name for update in updates]
    requesting_reboot = parts.text("reboots").split()
    restarting = parts.text("restarts").split()
    return HostUpdates(
        system,
        updates,
        kept,
        release=parts.text("release"),
        reboot_pending=parse_reboot(output).required,
        packages_requiring_reboot=tuple(name for name in names if name in requesting_reboot or requires_reboot(name)),
        disruptive_packages=tuple(name for name in names if name in restarting or is_disruptive(name)),
        findings=tuple(space_findings(node, parts, names, download_bytes=sum(update.size for update in updates))),
    )


def _refuse_unknown_packages(node: str, absent: list[str]) -> None:
    if absent:
        raise BadUsage(
            f"{node}: unknown package {', '.join(absent)}", remedy="check the names in --packages and --exclude"
        )


class UpdateFacts(StepFacts, frozen=True, kw_only=True):
    """The installation progress of a step's updates on a host."""

    missing: list[str] = []  # the packages that do not have their version yet, or are half installed
    held: list[str] = []
    auto: list[str] = []  # marked as automatically installed
    #: The services that use old files.
    outdated_services: list[str] = msgspec.field(name="services", default_factory=list)
    versions: list[str] = []  # `NAME=VERSION` of the installed packages
    job_state: str = msgspec.field(default="absent", name="trace")  # the `JobStatus.state` of the step's command
    job_succeeded: bool = msgspec.field(default=False, name="fetched")


def parse_installed_updates(output: str, updates: Sequence[str]) -> UpdateFacts:
    """Parse the answer of `INSTALLED` for updates such as `curl=8.1`."""
    parts = sections(output)
    names = [update.partition("=")[0] for update in updates]
    packages = parse_installed(parts.text("packages"))
    reached = parts.text("reached").split()  # the packages that have reached the wanted version
    up_to_date = {name for name in names if name in reached and packages[name].fully_installed}
    return UpdateFacts(
        missing=[name for name in names if name not in up_to_date],
        held=[name for name in names if name in packages and packages[name].held],
        auto=_automatic_packages(parts, names, installed=set(packages)),
        outdated_services=parts.text("services").split(),
        versions=[f"{name}={packages[name].revision}" for name in names if name in packages],
    )


def _automatic_packages(parts: Sections, names: Sequence[str], installed: set[str]) -> list[str]:
    """Return the packages that apt has marked as automatically installed, and new ones, which are only dependencies."""
    uses_apt = "auto" in parts  # dnf keeps these marks by itself
    marked = parts.text("auto").split()
    automatic = [name for name in names if name in marked or name not in installed]
    return automatic if uses_apt else []


def no_longer_offered(output: str) -> list[str]:
    """Return the updates that a repository has replaced, from the output of apt or dnf."""
    apt_errors = re.findall(r"^E: Version '(.+)' for '(.+)' was not", output, re.MULTILINE)
    gone = [f"{name}={version}" for version, name in apt_errors]
    # dnf also reports "no match" for a new dependency, which it cannot upgrade because it is not installed yet.
    not_installed = re.findall(r"^Package (\S+) available, but not installed", output, re.MULTILINE)
    prefixes = tuple(f"{name}-" for name in not_installed)
    gone += [package for package in _DNF_NO_MATCH.findall(output) if not package.startswith(prefixes)]
    return gone


def summarize_failure(output: str) -> str:
    """Summarize a failure of apt, dpkg or dnf in one line: a failed maintainer script's last lines, then the errors.

    Without errors, return the last line.
    """
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    errors = [
        line for line in lines if line.startswith(("E: ", "dpkg: error", "Error", "Problem", "Transaction failed"))
    ]
    script_output = "\n".join(_DPKG_FAILED_SCRIPT.findall(output))
    script_lines = [line.strip() for line in script_output.splitlines() if line.strip()]
    relevant = script_lines[-_MAX_SCRIPT_LINES:] + errors
    return "; ".join(relevant or lines[-1:]) or "the command failed without any output"


# ---- apt ------------------------------------------------------------------------------------------------------------

# Source of the format: apt-get 2.6 on Debian 12, seen. `RelStr` in apt's `pkgcache.cc` makes `LABEL:VERSION/SUITE`.
#: `Inst NAME [OLD] (NEW ARCHIVES [ARCH])`, as in `Inst curl [7.88.1-9] (7.88.1-10 Debian:12/stable [amd64])`.
APT_INSTALL = re.compile(r"^Inst (\S+) (?:\[(\S+)\] )?\((\S+) (.*?) ?\[(\w+)\]\)", re.MULTILINE)
#: `Conf NAME (VERSION ...`. A package with this line but no `Inst` line was unpacked before dpkg was interrupted.
_APT_CONFIGURE = re.compile(r"^Conf (\S+) \((\S+) ", re.MULTILINE)
#: A line of `--print-uris`: `'URI' NAME_VERSION_ARCH.deb SIZE`
_APT_URI = re.compile(r"^'[^']*' ([^_ ]+)_[^_ ]+_(\w+)\.deb (\d+)", re.MULTILINE)
#: Source: apt since 2.7 lists Ubuntu's phased updates separately.
_APT_KEPT_BACK = re.compile(
    r"^The following (?:packages have been kept back|upgrades have been deferred due to phasing):\n((?: .*\n?)*)",
    re.MULTILINE,
)
#: Matches `Debian-Security:12/stable-security` or `Ubuntu:24.04/noble-security` in a comma-separated list.
_SECURITY_ARCHIVE = re.compile(r"(^|, )Debian-Security:|-security(,|$)")


def _parse_apt(node: str, parts: Sections) -> _SimulatedUpgrade:
    _refuse_unknown_packages(node, parts.text("absent").split())
    simulated = parts["simulated"][0]
    exited_with_0 = simulated.fields == ("0",)
    if not exited_with_0:
        why = simulated.text.rpartition("unmet dependencies:")[2]
        text = f"apt cannot install the updates: {' '.join(why.split())}"
        remedy = f"run `apt-get -s upgrade` on {node} to see why, or change --packages or --exclude"
        return _SimulatedUpgrade(failure=UPDATES_UNAVAILABLE.finding(node, text, remedy))
    # apt calls a package of another architecture `NAME:ARCH`, but its file name has only `NAME`.
    sizes = {(name, arch): int(size) for name, arch, size in _APT_URI.findall(parts.text("download"))}
    updates = tuple(
        Update(
            name,
            old,
            new,
            size=sizes.get((name.partition(":")[0], arch), 0),
            security=bool(_SECURITY_ARCHIVE.search(archives)),
        )
        for name, old, new, archives, arch in APT_INSTALL.findall(simulated.text)
    )
    unconfigured = tuple(
        Update(name, old=version, new=version, size=0, security=False)
        for name, version in _APT_CONFIGURE.findall(simulated.text)
        if not any(name == update.name for update in updates)
    )
    kept_back = " ".join(_APT_KEPT_BACK.findall(simulated.text)).split()
    return _SimulatedUpgrade(updates + unconfigured, tuple(kept_back))


# ---- dnf ------------------------------------------------------------------------------------------------------------

#: An error and its indented details. Having nothing to upgrade is not an error.
_DNF_ERROR = re.compile(
    r"^(?:Error:(?! *No packages marked)|Failed to resolve the transaction:\n)(.*(?:\n .*)*)", re.MULTILINE
)


def _parse_dnf(node: str, parts: Sections) -> _SimulatedUpgrade:
    output = parts["simulated"][0].text + "\n"
    unmatched = _DNF_NO_MATCH.findall(output)
    unknown = [name for name in unmatched if f"Package {name} available, but not installed" not in output]
    _refuse_unknown_packages(node, unknown)
    if failed := _DNF_ERROR.search(output):
        text = f"dnf cannot install the updates: {' '.join(failed[1].split())}"
        remedy = f"run `dnf upgrade --assumeno` on {node} to see why, or change --packages or --exclude"
        return _SimulatedUpgrade(failure=UPDATES_UNAVAILABLE.finding(node, text, remedy))
    installed = dict(line.split() for line in parts.text("installed").splitlines())
    security_updates = set(parts.text("security").split())
    rows = list(dnf_rows(output))
    updates = tuple(
        Update(
            name=row.name,
            old=installed.get(row.name, "") if row.is_upgrade else "",
            new=row.version,
            size=int(size_bytes),
            security=f"{row.name}-{row.version}.{row.arch}" in security_updates,
        )
        for row, size_bytes in zip(rows, download_sizes(rows, output), strict=True)
    )
    kept_back = set(parts.text("newer").split()) - {update.name for update in updates}
    return _SimulatedUpgrade(updates, tuple(sorted(kept_back)))
